package guard

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// processName is the name under which the program of the daemon is a guard. The name of the daemon
// is in none of its arguments, so that `pkill -KILL -f lockfs` leaves the guard alone.
const processName = "fence-guard"

// startedLine is all that a guard prints to standard output, unless it fails to start.
const startedLine = "started\n"

// init turns a process that Connect started into the guard, in every program that has this package.
// Its working directory is the data directory.
func init() {
	if len(os.Args) != 2 || os.Args[0] != processName {
		return
	}
	if err := runProcess(os.Args[1]); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	os.Exit(0)
}

// runProcess returns when the guard is no longer needed.
func runProcess(logFormat string) error {
	// A service manager may send SIGTERM to all processes of a service. The signals are caught,
	// since the commands of holders would inherit that they are ignored.
	signal.Notify(make(chan os.Signal, 1), unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGPIPE)
	// else lists of processes show "exe"
	_ = os.WriteFile("/proc/self/comm", []byte(processName), 0)
	dir := directoryIn(".")
	if err := dir.lock(); errors.Is(err, unix.EWOULDBLOCK) { // another guard starts or ends
		time.Sleep(10 * time.Millisecond)
		fmt.Print(startedLine)
		return nil
	} else if err != nil {
		return err
	}
	logLines := newWorker()
	g, err := newGuard(dir, newLogger(logFormat, logWriter{logLines}))
	if err != nil {
		return err
	}
	if err := errors.Join(lockMemory(), raisePriority()); err != nil {
		g.warning = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	listener, err := socket.Listen(string(dir))
	if err != nil {
		return err
	}
	fmt.Print(startedLine)
	if err := discardOutput(); err != nil {
		return err
	}
	go g.accept(listener)
	g.run()
	err = listener.Close()
	g.disk.finish()
	logLines.finish()
	return err
}

// discardOutput ends the pipe at standard output, which the daemon reads to its end.
func discardOutput() error { return unix.Dup3(unix.Stdin, unix.Stdout, 0) }

// lockMemory keeps the guard's pages in memory. It reads those of the program in at once, and locks
// all others when they are first used: the Go runtime maps much that it never uses.
func lockMemory() error {
	// With a limit the runtime would crash when it needs more.
	unlimited := unix.Rlimit{Cur: unix.RLIM_INFINITY, Max: unix.RLIM_INFINITY}
	// root has none, or a tiny one
	if err := unix.Setrlimit(unix.RLIMIT_MEMLOCK, &unlimited); err != nil && os.Geteuid() != 0 {
		return fmt.Errorf("it cannot lock its memory, which needs LimitMEMLOCK=infinity: %w", err)
	}
	if err := unix.Mlockall(unix.MCL_CURRENT | unix.MCL_FUTURE | unix.MCL_ONFAULT); err != nil {
		return fmt.Errorf("it cannot lock its memory, which needs CAP_IPC_LOCK: %w", err)
	}
	self, err := procfs.Self()
	if err != nil {
		return err
	}
	maps, err := self.ProcMaps()
	for _, m := range maps {
		if m.Inode != 0 && m.Perms.Read {
			// fails for pages beyond the end of a file
			_, _, _ = unix.Syscall(unix.SYS_MLOCK, m.StartAddr, m.EndAddr-m.StartAddr, 0)
		}
	}
	return err
}

// raisePriority makes the kernel prefer the guard when it lacks processors or memory.
func raisePriority() error {
	// in a container the daemon's value stays
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("-1000"), 0)
	// some kernels share the processors out by session
	_ = os.WriteFile("/proc/self/autogroup", []byte("-20"), 0)
	threads, err := os.ReadDir("/proc/self/task")
	for _, thread := range threads { // later ones inherit it
		tid, _ := strconv.Atoi(thread.Name())
		if err := unix.Setpriority(unix.PRIO_PROCESS, tid, -20); errors.Is(err, unix.EACCES) {
			return fmt.Errorf("it cannot raise its priority, which needs CAP_SYS_NICE: %w", err)
		}
	}
	return err
}

func newLogger(format string, to io.Writer) *slog.Logger {
	if format == "json" {
		return slog.New(slog.NewJSONHandler(output.JSONWriter{To: to}, nil))
	}
	return slog.New(slog.NewTextHandler(to, nil))
}

// A logWriter writes to standard error without waiting for its reader.
type logWriter struct{ lines *worker }

func (w logWriter) Write(line []byte) (int, error) {
	line = bytes.Clone(line)
	// the reader may have ended with the daemon
	w.lines.add(func() { _, _ = os.Stderr.Write(line) })
	return len(line), nil
}
