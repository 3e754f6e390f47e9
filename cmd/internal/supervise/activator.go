package supervise

import (
	"errors"
	"os"
	"slices"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// A server takes its sockets only if LISTEN_PID is its own process ID, and feeds its watchdog only if
// WATCHDOG_PID is; see sd_listen_fds(3) and sd_watchdog_enabled(3). That ID is not known before the
// fork, and Go runs no code between a fork and its exec. So the command starts as this program, the
// activator, which sets the variables and then executes it.

const (
	activatorName = "run-activator"

	execPIDVariable   = "SYSTEMD_EXEC_PID"
	listenPIDVariable = "LISTEN_PID"
)

// variablesNaming returns the variables in which a service manager has named the given process.
func variablesNaming(pid int) []string {
	return slices.DeleteFunc([]string{execPIDVariable, listenPIDVariable, "WATCHDOG_PID"}, func(name string) bool {
		return os.Getenv(name) != strconv.Itoa(pid)
	})
}

// forkProgram starts a program as ExecuteFile does, and returns its PID.
func forkProgram(binary string, argv []string, attributes *syscall.ProcAttr) (pid int, err error) {
	err = ExecuteFile(binary, argv, func(binary string, argv []string) (err error) {
		pid, err = syscall.ForkExec(binary, argv, attributes)
		return err
	})
	return pid, err
}

// forkActivated is like forkProgram, but the program replaces the supervisor in the variables that
// name it.
func forkActivated(binary string, argv []string, attributes *syscall.ProcAttr) (pid int, err error) {
	supervisor := os.Getppid()
	if len(variablesNaming(supervisor)) == 0 {
		return forkProgram(binary, argv, attributes)
	}

	var failure [2]int // a pipe that carries an errno, or is closed by a successful exec
	if err := unix.Pipe2(failure[:], unix.O_CLOEXEC); err != nil {
		return 0, err
	}
	defer unix.Close(failure[0])
	_, _ = unix.FcntlInt(uintptr(failure[1]), unix.F_SETFD, 0) // cannot fail for an open descriptor
	args := append([]string{activatorName, strconv.Itoa(supervisor), strconv.Itoa(failure[1]), binary}, argv...)
	pid, err = syscall.ForkExec("/proc/self/exe", args, attributes)
	unix.Close(failure[1])
	if err != nil {
		return 0, err
	}

	var errno [1]byte
	_ = retryInterrupted(func() error {
		_, err := unix.Read(failure[0], errno[:])
		return err
	})
	if errno[0] != 0 {
		awaitChild(pid)
		return 0, unix.Errno(errno[0])
	}
	return pid, nil
}

// activate is the activator's main function. It gets the arguments from forkActivated, and returns
// only if it fails.
func activate(args []string) {
	supervisor, _ := strconv.Atoi(args[0])
	failure, _ := strconv.Atoi(args[1])
	unix.CloseOnExec(failure)
	for _, name := range variablesNaming(supervisor) {
		_ = os.Setenv(name, strconv.Itoa(os.Getpid())) // fails only for a bad name
		_ = os.Unsetenv(name + "FDID")                 // newer versions of systemd compare this too
	}

	err := ExecuteFile(args[2], args[3:], func(binary string, argv []string) error {
		return syscall.Exec(binary, argv, os.Environ())
	})
	errno, _ := errors.AsType[unix.Errno](err)
	_, _ = unix.Write(failure, []byte{byte(errno)}) // fails only if the reaper has died
}

// closeActivationFiles closes this process's copies of the descriptors that the service manager has
// passed to the supervisor, once they have been passed on. A connection from the descriptor store
// would otherwise stay open after the command has closed it. The lock's descriptor is kept.
func closeActivationFiles(supervisor, lock int) {
	if os.Getenv(listenPIDVariable) != strconv.Itoa(supervisor) {
		return
	}
	count, _ := strconv.Atoi(os.Getenv("LISTEN_FDS"))
	for fd := unix.Stderr + 1; fd <= unix.Stderr+count; fd++ {
		flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0)
		if err != nil || flags&unix.FD_CLOEXEC != 0 {
			return // the count is wrong, and this descriptor may be one of our own
		}
		if fd != lock {
			unix.Close(fd)
		}
	}
}
