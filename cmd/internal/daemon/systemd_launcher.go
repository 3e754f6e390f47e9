package daemon

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/systemd"
)

// systemd waits for the main process of a service only if that process was its own child when it
// became the main process. It kills any other one right after SIGTERM, without time for a drain.
// So under a service manager the process that a reload starts is only a launcher:
//
//	systemd ── running daemon ── launcher ── next run    while that one checks its settings
//	systemd ─┬ running daemon                            after the launcher was dismissed
//	         └ next run
//
// The launcher passes the exit code of a next run that fails on to the running daemon. The next run
// does all this itself, so it works with a running daemon of any version.

// launcherEnv has the process ID of the launcher in the environment of the next run.
const launcherEnv = "LOCKFS_LAUNCHER"

// dismissSignal tells a launcher to end.
const dismissSignal = unix.SIGUSR1

// takeLauncherPID returns the process ID of the launcher of this process, or 0 if there is none. It
// clears the mark from the environment.
func takeLauncherPID() int {
	pid, _ := strconv.Atoi(os.Getenv(launcherEnv))
	os.Unsetenv(launcherEnv)
	return pid
}

// needsLauncher reports whether this run must be started by a launcher.
func needsLauncher(o *settings.Options) bool {
	return o.TakeOver == settings.TakeOverRequired && IsAwaited() && systemd.IsListening()
}

// launchSuccessor runs this program again, and returns when it ends or dismisses this process.
func launchSuccessor() error {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, dismissSignal, unix.SIGTERM)
	program, err := ownProgram() // not /proc/self/exe, which would be the name of the process
	if err != nil {
		return exit.Of("mount", "--take-over", err)
	}
	next := exec.Command(program, os.Args[1:]...)
	next.Stdout, next.Stderr = os.Stdout, os.Stderr
	next.Env = append(AwaitedEnvironment(), fmt.Sprint(launcherEnv, "=", os.Getpid()))
	if err := next.Start(); err != nil {
		return exit.Of("mount", program, err)
	}
	ended := make(chan error, 1)
	go func() { ended <- next.Wait() }()
	for {
		select {
		case sig := <-signals:
			if sig == dismissSignal {
				// the running daemon reads it only if the take-over fails
				return exit.Status(exit.Unavailable)
			}
			// it has changed nothing yet, and may hang in a read of its settings
			_ = next.Process.Kill()
		case err := <-ended:
			if code := next.ProcessState.ExitCode(); code >= 0 {
				return exit.Status(code)
			}
			return reloadFailedError("the new daemon has exited: "+err.Error(), "")
		}
	}
}

// dismissLauncher ends the launcher of this process, if it has one. When it returns, the service
// manager is the parent.
func dismissLauncher(pid int) error {
	if pid == 0 || os.Getppid() != pid {
		return nil
	}
	return signalAndWait(pid, dismissSignal)
}

// killUnlessExited waits for the end of the process of a pidfd, and kills it if that takes too long.
func killUnlessExited(pidfd int, patience time.Duration) {
	if !awaitExit(pidfd, patience) {
		_ = unix.PidfdSendSignal(pidfd, unix.SIGKILL, nil, 0) // it may have ended since
	}
}

// awaitExit reports whether the process of a pidfd ends within a time. A negative time is no limit.
func awaitExit(pidfd int, limit time.Duration) bool {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}, int(limit.Milliseconds()))
		if !errors.Is(err, unix.EINTR) {
			return n > 0
		}
	}
}

// hasExited reports whether a process is known to have ended, or to have begun its exit.
func hasExited(pid int) bool {
	p, err := kill.Open(pid)
	if err != nil {
		return errors.Is(unix.Kill(pid, 0), unix.ESRCH)
	}
	defer p.Close()
	return p.IsDying()
}

// signalAndWait sends a signal to a process, which need not be a child, and waits for its end.
func signalAndWait(pid int, sig unix.Signal) error {
	fd, err := unix.PidfdOpen(pid, 0)
	if err == nil {
		defer unix.Close(fd)
		err = unix.PidfdSendSignal(fd, sig, nil, 0)
	}
	if err == nil {
		awaitExit(fd, -time.Second)
	}
	if err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("end process %d: %w", pid, err)
	}
	return nil
}
