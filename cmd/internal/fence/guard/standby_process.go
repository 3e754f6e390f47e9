// This file has what a standby shares with the guards. The standby itself is in package fence.

package guard

import (
	"fmt"
	"log/slog"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/reexec"
)

// RunStandby gives this process a name, and a guard's priority and log. It then calls main, and
// returns the exit code.
func RunStandby(name, logFormat string, main func(*slog.Logger) error) int {
	signal.Notify(make(chan os.Signal, 1), unix.SIGHUP, unix.SIGPIPE)
	reexec.SetName(name)
	log := newLogger(logFormat, stderr)
	defer stderr.Flush(finishTimeout)
	if err := raisePriority(); err != nil {
		log.Debug("the standby may be late on a busy machine", "why", err)
	}

	if err := main(log); err != nil {
		log.Error("the standby has failed", "err", err)
		return 1
	}
	return 0
}

// RunDefault runs a default guard on the fence table of a daemon that has exited, and waits for it.
// It ignores o.Link.
func RunDefault(o DefaultOptions) error {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("socketpair", err)
	}
	// Unlike a close, this also ends the link if another child has inherited it for a moment.
	err = unix.Shutdown(pair[0], unix.SHUT_RDWR)
	unix.Close(pair[0])
	o.Link = os.NewFile(uintptr(pair[1]), "link")
	defer o.Link.Close()
	if err != nil {
		return os.NewSyscallError("shutdown", err)
	}

	process, err := StartDefault(o)
	if err != nil {
		return err
	}
	state, err := process.Wait()
	if err == nil && !state.Success() {
		return fmt.Errorf("process %d: %v", process.Pid, state)
	}
	return err
}
