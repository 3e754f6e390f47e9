package run

import (
	"errors"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/exit"
	"github.com/lockfs/lockfs/cmd/output"
	locks "github.com/lockfs/lockfs/fs/client"
)

// forwardedSignals are the signals that run forwards to the command. The value is true for signals that end, stop or continue: they go to
// the whole process group, as from a terminal.
var forwardedSignals = map[os.Signal]bool{
	unix.SIGHUP: true, unix.SIGINT: true, unix.SIGQUIT: true, unix.SIGTERM: true, unix.SIGTSTP: true, unix.SIGCONT: true,
	unix.SIGUSR1: false, unix.SIGUSR2: false, unix.SIGALRM: false, unix.SIGWINCH: false,
}

// A supervisor runs a command under a lock until the command ends. It forwards signals, lends the command the terminal, and ends the
// command's process group if the lock is lost.
type supervisor struct {
	options *options
	lock    heldLock
	name    string // of the command, for messages
	pid     int    // of the command, and of its process group
	tty     *terminal

	lockLost    bool
	lossReason  string           // ": " and the reason of the loss, or empty
	interrupted bool             // this process received SIGINT
	killTime    <-chan time.Time // fires when the group gets SIGKILL; nil: not scheduled
}

// supervise starts the command and returns its exit status as an error when it has ended.
func (o *options) supervise(h heldLock, binary string, argv, env []string) error {
	s := &supervisor{options: o, lock: h, name: argv[0], tty: openTerminal()}
	signals := make(chan os.Signal, 16)
	for sig := range forwardedSignals {
		// A command that has the terminal gets SIGTSTP from it. stopped then sends the signal to this process, which must stop.
		if !signal.Ignored(sig) && (sig != unix.SIGTSTP || s.tty.fd >= 0 && !s.tty.lendsAtStart) {
			signal.Notify(signals, sig)
		}
	}
	defer signal.Stop(signals)

	guard, err := newGroupGuard()
	if err != nil {
		o.undoPersistence(h)
		return exit.Of("run", h.path, err)
	}
	defer guard.close()
	attr := &syscall.ProcAttr{Env: env, Files: []uintptr{0, 1, 2}, Sys: &syscall.SysProcAttr{Setpgid: true}}
	err = executeFile(binary, argv, func(binary string, argv []string) (err error) {
		s.pid, err = syscall.ForkExec(binary, argv, attr)
		return err
	})
	if err != nil {
		o.undoPersistence(h)
		return err
	}
	if h.isJoined {
		guard.setGroup(s.pid)
	}
	s.tty.commandStarted(s.pid)
	changes := make(chan syscall.WaitStatus)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		if o.onBlocking == 0 { // otherwise the command may release the lock when it gets the signal
			defer beginSoloThread(h.fd)()
		}
		awaitChild(s.pid, changes)
	}()
	lost, blocked := h.events.Lost(), (<-chan struct{})(nil)
	if o.onBlocking != 0 { // otherwise the notices are left for the command, which shares the descriptor
		blocked = h.events.Blocked()
	}

	for {
		select {
		case status := <-changes:
			if !status.Stopped() {
				return s.commandEnded(status)
			}
			s.tty.commandStopped(status.StopSignal())
		case sig := <-signals:
			s.forward(sig)
		case <-blocked:
			signalProcess(s.pid, o.onBlocking)
		case <-lost:
			lost = nil
			s.handleLoss()
		case <-s.killTime:
			signalProcess(-s.pid, unix.SIGKILL)
			s.killTime = nil // the rest of the group is dead, even if its parents have not waited for it
		}
	}
}

// forward sends a signal that this process received to the command.
func (s *supervisor) forward(sig os.Signal) {
	s.interrupted = s.interrupted || sig == unix.SIGINT
	switch {
	case sig == unix.SIGCONT:
		s.tty.continueCommand()
	case forwardedSignals[sig]:
		signalProcess(-s.pid, sig.(unix.Signal))
	default:
		signalProcess(s.pid, sig.(unix.Signal))
	}
}

// handleLoss sends the signal of --on-loss.
func (s *supervisor) handleLoss() {
	reason := output.Printable(strings.TrimPrefix(s.lock.events.Err().Error(), locks.ErrLost.Error()))
	if s.options.onLoss.ignore {
		output.Linef(os.Stderr, "lockfs: run %s: the lock was lost%s; %s continues because of --on-loss ignore", s.lock.path, reason, s.name)
		return
	}
	s.lockLost, s.lossReason = true, reason
	signalProcess(-s.pid, s.options.onLoss.signal)
	signalProcess(-s.pid, unix.SIGCONT) // a stopped process handles signals only after it continues
	s.killTime = time.After(s.options.grace)
}

// commandEnded returns the exit status of the command, or an error if the lock was lost. If SIGINT ended the command, this process ends by
// it, too.
func (s *supervisor) commandEnded(status syscall.WaitStatus) error {
	hadTerminal := s.tty.takeBack()
	if s.lock.isJoined && !s.lockLost && !s.options.onLoss.ignore && s.lock.events.Err() != nil {
		s.handleLoss() // the enclosing run learned of the loss first, and its signal has ended the command
	}
	if s.lockLost {
		if s.killTime != nil {
			awaitGroupEnd(s.pid, s.killTime)
		}
		return &exit.Error{Op: "run", Path: s.lock.path, What: "the lock was lost" + s.lossReason,
			Do: s.name + " was ended; see lockfs status", Code: exit.Lost}
	}
	if status.Signaled() && status.Signal() == unix.SIGINT {
		switch {
		case s.interrupted:
			s.tty.endBySIGINT(os.Getpid())
		case hadTerminal:
			s.tty.endBySIGINT(0)
		}
	}
	return exitStatus(status)
}

// signalProcess sends a signal to a process, or to the group -pid if pid is negative, or to this process's own group if
// it is 0. It ignores errors: the process may already have ended.
func signalProcess(pid int, sig unix.Signal) { _ = unix.Kill(pid, sig) }

// awaitChild sends each status change of the command: stops, and at last its end.
func awaitChild(pid int, changes chan<- syscall.WaitStatus) {
	for {
		var status syscall.WaitStatus
		_, err := syscall.Wait4(pid, &status, syscall.WUNTRACED, nil)
		if errors.Is(err, syscall.EINTR) {
			continue
		}
		changes <- status
		if err != nil || !status.Stopped() {
			return
		}
	}
}

// awaitGroupEnd waits until a process group whose leader has ended is empty. At killTime it kills the processes that are left. It polls,
// because the kernel does not report the end of a group.
func awaitGroupEnd(group int, killTime <-chan time.Time) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for unix.Kill(-group, 0) == nil {
		select {
		case <-tick.C:
		case <-killTime:
			signalProcess(-group, unix.SIGKILL)
			return
		}
	}
}

// exitStatus returns the exit code of an ended command as a shell reports it: 128+N if signal N ended it.
func exitStatus(status syscall.WaitStatus) error {
	code := status.ExitStatus()
	if status.Signaled() {
		code = 128 + int(status.Signal())
	}
	if code == 0 {
		return nil
	}
	return exit.Status(code)
}
