package supervise

import (
	"errors"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// ExecuteFile calls start for a file. If the file is neither a binary nor a script with #!, it
// starts /bin/sh with it, as execvp(3) and so flock(1) do.
func ExecuteFile(binary string, argv []string, start func(binary string, argv []string) error) error {
	err := start(binary, argv)
	if errors.Is(err, unix.ENOEXEC) {
		err = start("/bin/sh", append([]string{"/bin/sh", binary}, argv[1:]...))
	}
	return err
}

// forwardedSignals are the signals that both processes forward to the command. The value is true
// for signals that end a process: they go to the whole process group, as from a terminal.
var forwardedSignals = map[os.Signal]bool{
	unix.SIGHUP: true, unix.SIGINT: true, unix.SIGQUIT: true, unix.SIGTERM: true,
	unix.SIGUSR1: false, unix.SIGUSR2: false, unix.SIGALRM: false, unix.SIGWINCH: false,
}

// notifyForwarded relays the forwarded signals to a channel, except those that the caller ignores.
func notifyForwarded(signals chan<- os.Signal) {
	for sig := range forwardedSignals {
		if !signal.Ignored(sig) {
			signal.Notify(signals, sig)
		}
	}
}

// A command is the PID of the command.
type command int

// forward sends a signal that this process received to the command.
func (c command) forward(sig os.Signal) {
	if toGroup, isListed := forwardedSignals[sig]; toGroup || !isListed {
		c.signalGroup(sig.(unix.Signal))
	} else {
		signalProcess(int(c), sig.(unix.Signal))
	}
}

// group returns the present process group of the command, which may have made its own one. It
// returns 0 if the command has ended, or has joined the group of this process.
func (c command) group() int {
	if group, err := unix.Getpgid(int(c)); err == nil && group != unix.Getpgrp() {
		return group
	}
	return 0
}

// signalGroup sends a signal to the process group of the command.
func (c command) signalGroup(sig unix.Signal) {
	if group := c.group(); group != 0 {
		signalProcess(-group, sig)
	} else {
		signalProcess(int(c), sig)
	}
}

// signalProcess sends a signal to a process, or to the group -pid if pid is negative, or to this
// process's own group if it is 0. It ignores errors: the process may already have ended.
func signalProcess(pid int, sig unix.Signal) { _ = unix.Kill(pid, sig) }

// awaitChild is wait4(2) for one child.
func awaitChild(pid, options int) (status syscall.WaitStatus) {
	for {
		if _, err := syscall.Wait4(pid, &status, options, nil); !errors.Is(err, syscall.EINTR) {
			return status
		}
	}
}

// newProcessGroup makes a process group whose leader has ended. The group exists until the caller
// has waited for the leader, and after that while it has members. The caller must have locked the
// goroutine to its thread.
func newProcessGroup() (leader int, err error) {
	var all, before unix.Sigset_t
	for i := range all.Val {
		all.Val[i] = ^all.Val[i]
	}
	// the leader must run no handler
	if err := unix.PthreadSigmask(unix.SIG_BLOCK, &all, &before); err != nil {
		return 0, err
	}
	pid, errno := forkAndExit()
	// cannot fail: it is what was set before
	_ = unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
	if errno != 0 {
		return 0, errno
	}
	return int(pid), unix.Setpgid(int(pid), int(pid))
}

// forkAndExit starts a process that exits at once. It shares the table of descriptors, so it closes
// none. It has no Go runtime, and must not call one.
//
//go:nosplit
//go:norace
func forkAndExit() (pid uintptr, errno syscall.Errno) {
	pid, _, errno = syscall.RawSyscall6(unix.SYS_CLONE, unix.CLONE_FILES|uintptr(unix.SIGCHLD), 0, 0, 0, 0, 0)
	if pid == 0 && errno == 0 {
		_, _, errno = syscall.RawSyscall6(unix.SYS_EXIT, 0, 0, 0, 0, 0, 0)
	}
	return pid, errno
}
