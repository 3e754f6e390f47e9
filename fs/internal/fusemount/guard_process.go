package fusemount

import (
	"os"
	"os/signal"

	"golang.org/x/sys/unix"
)

// guardName is the name under which the program of the daemon is an abortGuard. The name of the
// daemon is no part of it, so that `pkill -KILL lockfs` leaves the guard alone.
const guardName = "mount-guard"

// init turns a process that startAbortGuard started into the guard, in every program that has this
// package. So a guard needs no other program, which an image for containers may not have.
func init() {
	if os.Args[0] == guardName {
		waitForDaemonEnd()
		os.Exit(0)
	}
}

// waitForDaemonEnd waits for the end of the pipe at standard input, and then aborts the connection
// through standard output if the guard was armed. It ignores the SIGTERM that a service manager
// sends to all processes of a service.
func waitForDaemonEnd() {
	signal.Ignore(unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM)
	_ = os.WriteFile("/proc/self/comm", []byte(guardName), 0) // else lists of processes show "exe"
	armed := make([]byte, 1)
	if n, _ := os.Stdin.Read(armed); n == 0 {
		return
	}
	_, _ = os.Stdin.Read(armed) // returns at the end of the daemon
	_, _ = os.Stdout.WriteString("1\n")
}
