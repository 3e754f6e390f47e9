package supervise

import (
	"errors"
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

// signalProcess sends a signal to a process, or to the group -pid if pid is negative. It ignores
// errors: the process may already have ended.
func signalProcess(pid int, sig unix.Signal) { _ = unix.Kill(pid, sig) }

// awaitChild is wait4(2) for one child.
func awaitChild(pid int) (status syscall.WaitStatus) {
	for {
		if _, err := syscall.Wait4(pid, &status, 0, nil); !errors.Is(err, syscall.EINTR) {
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
