package supervise

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"
)

// ExecuteFile runs a program by calling start(binary, argv). If that fails with ENOEXEC, it runs
// the file as a /bin/sh script instead. This matches execvp(3), which flock(1) uses.
func ExecuteFile(binary string, argv []string, start func(binary string, argv []string) error) error {
	err := start(binary, argv)
	if errors.Is(err, unix.ENOEXEC) {
		err = start("/bin/sh", append([]string{"/bin/sh", binary}, argv[1:]...))
	}
	return err
}

// signalProcess sends a signal to a process, or to the group -pid if pid is negative. It ignores
// errors, because the process may already have exited.
func signalProcess(pid int, sig unix.Signal) { _ = unix.Kill(pid, sig) }

// awaitChild waits for a child to exit, reaps it, and returns its status.
func awaitChild(pid int) (status syscall.WaitStatus) {
	for {
		if _, err := syscall.Wait4(pid, &status, 0, nil); !errors.Is(err, syscall.EINTR) {
			return status
		}
	}
}

// newProcessGroup creates a process group whose leader has already exited, so that the command can
// join a new group without leading it. The group exists until the caller reaps the leader, and
// after that for as long as it has members. The caller must have locked the goroutine to its
// thread.
func newProcessGroup() (leader int, err error) {
	var all, before unix.Sigset_t
	for i := range all.Val {
		all.Val[i] = ^all.Val[i]
	}
	// Block all signals, because the child has no Go runtime to run a handler.
	if err := unix.PthreadSigmask(unix.SIG_BLOCK, &all, &before); err != nil {
		return 0, err
	}
	pid, errno := forkAndExit()
	// Restoring the previous mask cannot fail.
	_ = unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
	if errno != 0 {
		return 0, errno
	}
	return int(pid), unix.Setpgid(int(pid), int(pid))
}

// forkAndExit forks a child that exits immediately. The child shares our descriptor table, so its
// exit closes nothing. This function must not call into the Go runtime.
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
