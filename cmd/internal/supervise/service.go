package supervise

import (
	"errors"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// isService is true if this process is the main process of a service. It then stands in for its
// command, in both directions; see the package comment.
var isService = isMainProcess(ownIdentity(), os.Getenv)

// IsService reports whether this process is the main process of a systemd service.
func IsService() bool { return isService }

// A processIdentity has the IDs of a process, its parent and its session.
type processIdentity struct{ pid, parent, session int }

func ownIdentity() processIdentity {
	session, _ := unix.Getsid(0) // cannot fail for the caller
	return processIdentity{pid: os.Getpid(), parent: os.Getppid(), session: session}
}

// isMainProcess reports whether a process with this environment is the main process of a service.
func isMainProcess(p processIdentity, getenv func(string) string) bool {
	// Only commands such as ExecReload= and ExecStop= get these.
	if getenv("MAINPID") != "" || getenv("SERVICE_RESULT") != "" {
		return false
	}
	if started := getenv(execPIDVariable); started != "" { // systemd 248 and later
		return started == strconv.Itoa(p.pid)
	}
	// Descendants inherit the socket, but only the main process gets a session from systemd. In a
	// nested call, the enclosing reaper is the manager.
	isStartedByManager := p.session == p.pid || getenv("MANAGERPID") == strconv.Itoa(p.parent)
	return getenv(notifyVariable) != "" && isStartedByManager
}

// ServiceSignals returns what a unit may send to its main process besides the usual signals, as its
// WatchdogSignal=, ReloadSignal= or KillSignal=.
func ServiceSignals() []os.Signal {
	// This is SIGRTMIN+1 to SIGRTMIN+15. Go cannot catch SIGRTMIN, and we use some of the later ones.
	const firstRealTime, lastRealTime unix.Signal = 35, 49
	signals := []os.Signal{unix.SIGABRT, unix.SIGPWR}
	for sig := firstRealTime; sig <= lastRealTime; sig++ {
		signals = append(signals, sig)
	}
	return signals
}

// A killedError is the result of a command that a signal has killed.
type killedError struct{ sig unix.Signal }

func (e killedError) Error() string { return e.Unwrap().Error() }
func (e killedError) Unwrap() error { return exit.Status(128 + int(e.sig)) }

// resultOf converts a command's wait status to an error, which is nil for success.
func resultOf(status syscall.WaitStatus) error {
	switch {
	case status.Signaled():
		return killedError{status.Signal()}
	case status.ExitStatus() != 0:
		return exit.Status(status.ExitStatus())
	}
	return nil
}

// DieLikeCommand kills the main process of a service with the signal that has killed its command,
// given the command's result. In any other case it returns. systemd does not treat exit code 128+N
// like signal N: SIGTERM is a clean stop, for example, whereas 143 is a failure.
func DieLikeCommand(result error) {
	killed, wasKilled := errors.AsType[killedError](result)
	if !wasKilled || !isService {
		return
	}
	// None of these calls fails, except that SIGKILL has no action to set.
	_ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // our core dump would hide the command's
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	// signal.Reset would leave the Go runtime's handler in place.
	const sigsetSize = 8
	var defaultAction [4]uint64
	_, _, _ = unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(killed.sig), uintptr(unsafe.Pointer(&defaultAction)), 0, sigsetSize, 0, 0)
	_ = unix.PthreadSigmask(unix.SIG_SETMASK, &unix.Sigset_t{}, nil)
	_ = unix.Tgkill(os.Getpid(), unix.Gettid(), killed.sig) // a container's first process survives this
}

// IgnoreReloads keeps SIGHUP from killing the main process of a service. It catches the signal,
// because the command would inherit an ignored one.
func IgnoreReloads() {
	if isService && !signal.Ignored(unix.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), unix.SIGHUP)
	}
}
