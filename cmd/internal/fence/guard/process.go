package guard

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/lockd/reexec"
	"github.com/lockfs/lockfs/lockd/spool"
)

// processName is the argv[0] that makes this program run as a guard. None of the guard's arguments
// contains "lockfs", so that `pkill -KILL -f lockfs` does not kill it.
const processName = "fence-guard"

// startedLine is the only thing that a guard prints to standard output, unless it fails to start.
const startedLine = "started\n"

// startProcess starts a guard of either kind. If stdout is nil, the guard's output is discarded. The
// extra files get the descriptors from 3 on.
func startProcess(argument, dataDir string, environment []string, stdout *os.File, extra ...*os.File) (*os.Process, error) {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer null.Close()
	return reexec.Start([]string{processName, argument}, &os.ProcAttr{
		Dir:   dataDir,
		Env:   append(environment, "GOMAXPROCS=4"),
		Files: append([]*os.File{null, cmp.Or(stdout, null), os.Stderr}, extra...),
		Sys:   &syscall.SysProcAttr{Setsid: true}, // so that neither Ctrl-C nor a hangup reaches it
	})
}

// init runs the guard instead of main if this process was started by Connect. This works in any
// program that imports the package. The guard's working directory is the data directory.
func init() {
	if len(os.Args) != 2 || os.Args[0] != processName {
		return
	}
	if os.Args[1] == defaultArgument {
		os.Exit(defaultMain())
	}
	if err := runProcess(os.Args[1]); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	os.Exit(0)
}

// runProcess is the guard's main function. It returns when the guard is no longer needed.
func runProcess(logFormat string) error {
	// A service manager may send SIGTERM to every process of a service. Catch the signals rather
	// than ignoring them, because fence commands would inherit the ignored disposition.
	signal.Notify(make(chan os.Signal, 1), unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGPIPE)
	reexec.SetName(processName)

	dir := directoryIn(".")
	if err := dir.lock(); errors.Is(err, unix.EWOULDBLOCK) { // another guard is starting or exiting
		time.Sleep(10 * time.Millisecond)
		fmt.Print(startedLine)
		return nil
	} else if err != nil {
		return err
	}

	log := newLogger(logFormat, stderr)
	stderr.OnDrained = func(dropped uint64) {
		log.Error("the guard dropped log lines, because the reader of standard error did not keep up", "lines", dropped)
	}
	g, err := newGuard(dir, log)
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
	stderr.Flush(finishTimeout)
	return err
}

// discardOutput closes the pipe on standard output by replacing it with standard input (/dev/null).
// The daemon that started the guard is waiting for EOF on that pipe.
func discardOutput() error { return unix.Dup3(unix.Stdin, unix.Stdout, 0) }

// lockMemory locks the guard's pages into RAM, so that paging cannot delay a kill. File-backed
// pages are faulted in immediately. All others are locked on first use, because the Go runtime maps
// much memory that it never touches.
func lockMemory() error {
	// With a finite limit, the runtime would crash once it needed more memory.
	unlimited := unix.Rlimit{Cur: unix.RLIM_INFINITY, Max: unix.RLIM_INFINITY}
	// Root can ignore a failure here: either the limit does not apply to it, or the limit is so
	// small that Mlockall fails below.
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
			// This fails, harmlessly, for pages beyond the end of a file.
			_, _, _ = unix.Syscall(unix.SYS_MLOCK, m.StartAddr, m.EndAddr-m.StartAddr, 0)
		}
	}
	return err
}

// raisePriority makes the kernel favor the guard when CPU or memory is short.
func raisePriority() error {
	// This fails in a container, where the guard keeps the daemon's score.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("-1000"), 0)
	// Kernels with autogrouping divide CPU time by session.
	_ = os.WriteFile("/proc/self/autogroup", []byte("-20"), 0)
	threads, err := os.ReadDir("/proc/self/task")
	for _, thread := range threads { // threads created later inherit the priority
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

// stderr keeps a slow reader of standard error from blocking the guard or its fence commands.
var stderr = &spool.Writer{To: os.Stderr}
