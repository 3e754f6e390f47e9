package fusemount

import (
	"log/slog"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"
)

// The program of the daemon acts as an abortGuard if it is started under guardName. That name does
// not contain the name of the daemon, so that `pkill -KILL lockfs` leaves the guard alone.
const aborterName = "mount-guard"

// aborterJSONFlag is an optional argument of the guard, after the mount point.
const aborterJSONFlag = "--log-format=json"

// init turns a process that startAbortGuard started into the guard, in every program that has this
// package. So a guard needs no other program, which an image for containers may not have.
func init() {
	if os.Args[0] == aborterName {
		abortOnDaemonExit()
		os.Exit(0)
	}
}

// abortOnDaemonExit waits until the pipe at standard input is closed. If the guard was armed, it
// then aborts the connection: standard output is the switch for that. It ignores the SIGTERM that a
// service manager sends to all processes of a service.
func abortOnDaemonExit() {
	signal.Ignore(unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM)
	_ = os.WriteFile("/proc/self/comm", []byte(aborterName), 0) // else lists of processes show "exe"
	armed := make([]byte, 1)
	if n, _ := os.Stdin.Read(armed); n == 0 {
		return
	}
	_, _ = os.Stdin.Read(armed) // returns at the end of the daemon
	_, _ = os.Stdout.WriteString("1\n")
	// Logged afterward, because a write to the log can block.
	var handler slog.Handler = slog.NewTextHandler(os.Stderr, nil)
	if os.Args[len(os.Args)-1] == aborterJSONFlag {
		handler = slog.NewJSONHandler(os.Stderr, nil)
	}
	slog.New(handler).Warn("aborted the mount, because its daemon has died", "mountpoint", os.Args[1])
}
