package discovery

import (
	"context"
	"encoding/json"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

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

	h := holder{member: newMember(r, reporter.send), send: reporter.send, ttl: r.TTL}
	h.obey(orders)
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
	signal.Ignore(syscall.SIGPIPE)
	return signals
}

// A holder lists and unlists its member.
type holder struct {
	member *member
	send   func(report)
	ttl    time.Duration

	stop func() // unlists the member; nil unless it should be listed
}

func (h *holder) obey(orders <-chan order) {
	defer h.unlist()

	// The lock's TTL is not enough if register is stopped, because we would take the lock again.
	var expired <-chan time.Time
	for {
		select {
		case <-expired:
			h.unlist()
		case o, isOpen := <-orders:
			switch {
			case !isOpen:
				return
			case o == orderList:
				h.list()
				if h.ttl != 0 {
					expired = time.After(h.ttl)
				}
			case o == orderUnlist:
				h.unlist()
			case o == orderLeave:
				h.unlist()
				h.send(report{Kind: reportLeft})
			}
		}
	}
}

func (h *holder) list() {
	if h.stop != nil {
		notify(h.member.renewals)
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { h.member.stayListed(ctx) })
	h.stop = func() {
		cancel()
		running.Wait()
	}
}

func (h *holder) unlist() {
	if h.stop != nil {
		h.stop()
		h.stop = nil
	}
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
