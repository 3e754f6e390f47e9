package discovery

import (
	"encoding/json"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// holderName is the holder's argv[0], and its name in listings of processes and locks.
const holderName = "register-holder"

// IsHolder reports whether `lockfs register` has started this process to hold its lock. The caller
// must then call RunHolder.
func IsHolder() bool { return os.Args[0] == holderName }

// RunHolder obeys the orders on standard input until it ends.
func RunHolder() error {
	nameThreads()

	reporter := &reporter{encoder: json.NewEncoder(os.Stdout)}
	go reporter.reportSignals(catchHolderSignals())

	decoder := json.NewDecoder(os.Stdin)
	var r registration
	if err := decoder.Decode(&r); err != nil {
		return &exit.Error{Op: holderName, What: "only lockfs register starts this process", Code: exit.Usage}
	}
	orders := make(chan order)
	go func() {
		defer close(orders)
		for o := order(""); decoder.Decode(&o) == nil; {
			orders <- o
		}
	}()

	newMember(r, reporter.send).obey(orders)
	return nil
}

// nameThreads names all threads, because a listing shows the one that requested the lock. The names
// are only for display, so it ignores errors.
func nameThreads() {
	files, _ := filepath.Glob("/proc/self/task/*/comm")
	for _, file := range files {
		_ = os.WriteFile(file, []byte(holderName), 0)
	}
}

// catchHolderSignals keeps the signals for our process group from killing the holder. SIGPIPE would
// do so after register's exit, and the next holder of the name would be told of a crash.
func catchHolderSignals() <-chan os.Signal {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, slices.Concat(stopSignals, otherSignals)...)
	signal.Notify(signals, syscall.SIGABRT) // a watchdog may send it to every process of the service
	signal.Ignore(syscall.SIGPIPE)
	return signals
}

// A reporter writes the holder's reports. It is safe for concurrent use.
type reporter struct {
	mu      sync.Mutex
	encoder *json.Encoder
}

func (r *reporter) send(message report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	_ = r.encoder.Encode(message) // if register has exited, our input ends too
}

func (r *reporter) reportSignals(signals <-chan os.Signal) {
	for sig := range signals {
		if slices.Contains(keyboardSignals, sig) {
			r.send(report{Kind: reportSignal})
		}
	}
}
