package supervise

import (
	"os"
	"os/signal"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/lockd/reexec"
)

// listenerName is the process name of the listener, a helper that detects signals sent to a whole
// process group. The listener stays in the group in which `lockfs run` was started, and reports
// every signal that it receives to the main `lockfs run` process. Nobody signals the listener
// individually, so any signal that it receives was sent to the group.
const listenerName = "run-listener"

// hasTerminal reports whether this process has a controlling terminal.
func hasTerminal() bool {
	fd, err := unix.Open("/dev/tty", unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err == nil {
		unix.Close(fd)
	}
	return err == nil
}

// A listener is a handle to the helper process that reports the signals sent to the caller's
// process group (see listenerName). The zero value means that there is no such process.
type listener struct {
	pid      int
	messages <-chan message
}

// startListener starts the listener process, which exits when this process does.
func startListener() (listener, error) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return listener{}, err
	}
	defer unix.Close(ends[1])
	pid, err := syscall.ForkExec("/proc/self/exe", []string{listenerName}, &syscall.ProcAttr{Files: []uintptr{uintptr(ends[1])}})
	if err != nil {
		return listener{}, err
	}
	return listener{pid, peer(ends[0]).receive()}, nil
}

// stop kills the helper process, if there is one, and reaps it. Reaping cannot be left to PID 1,
// which in a container might never do it.
func (l listener) stop() {
	if l.pid != 0 {
		signalProcess(l.pid, unix.SIGKILL)
		awaitChild(l.pid)
	}
}

// listen is the main function of the listener, a helper process of `lockfs run`. It reports the
// signals that are sent to the process group in which `lockfs run` was started.
func listen() {
	const supervisor peer = 0
	signals := make(chan os.Signal, 16)
	notifyForwarded(signals, true) // the supervisor may be a service
	signal.Notify(signals, probeSignal)
	go supervisor.sendSignals(signals)
	reexec.SetName(listenerName)
	closeInheritedFiles()
	kill.DeclareMonitor() // it does no work under the lock
	<-supervisor.receive()
}

// closeInheritedFiles closes all inherited descriptors except the standard streams. Otherwise this
// process would keep the caller's locks held, and deadlock detection would consider it able to
// release them.
func closeInheritedFiles() {
	entries, _ := os.ReadDir("/proc/self/fd") // /proc exists, or this process could not have started
	for _, e := range entries {
		fd, _ := strconv.Atoi(e.Name())
		if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); fd > 2 && err == nil && flags&unix.FD_CLOEXEC == 0 {
			unix.Close(fd)
		}
	}
}
