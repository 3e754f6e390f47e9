package supervise

import (
	"os"
	"os/signal"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// listenerName is the name of the listener. That process stays in the process group of the caller,
// and tells the supervisor of each signal that it gets. No program signals it alone, so the whole
// group has had that signal.
const listenerName = "run-listener"

// hasTerminal reports whether this process has a controlling terminal.
func hasTerminal() bool {
	fd, err := unix.Open("/dev/tty", unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err == nil {
		unix.Close(fd)
	}
	return err == nil
}

// A listener is the supervisor's side of that process. The zero value stands for none.
type listener struct {
	pid      int
	messages <-chan message
}

// startListener starts the listener, which ends with this process.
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

// stop ends the listener. It waits for it, since the first process of a container may not.
func (l listener) stop() {
	if l.pid != 0 {
		signalProcess(l.pid, unix.SIGKILL)
		awaitChild(l.pid)
	}
}

// listen is the listener.
func listen() {
	const supervisor peer = 0
	signals := make(chan os.Signal, 16)
	notifyForwarded(signals)
	signal.Notify(signals, probeSignal)
	go supervisor.sendSignals(signals)
	setProcessName(listenerName)
	closeInheritedFiles()
	<-supervisor.receive()
}

// closeInheritedFiles closes all inherited descriptors but the standard ones. Otherwise this process
// would keep the locks that the caller has passed on, and count as able to release them.
func closeInheritedFiles() {
	entries, _ := os.ReadDir("/proc/self/fd") // without /proc this process would not have started
	for _, e := range entries {
		fd, _ := strconv.Atoi(e.Name())
		if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); fd > 2 && err == nil && flags&unix.FD_CLOEXEC == 0 {
			unix.Close(fd)
		}
	}
}

// setProcessName keeps lists of processes from showing "exe".
func setProcessName(name string) { _ = os.WriteFile("/proc/self/comm", []byte(name), 0) }
