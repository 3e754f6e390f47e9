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
	"github.com/lockfs/lockfs/lockd/process"
)

// systemd waits for a service's main process to exit only if that process was its direct child when
// it became the main process. Otherwise it sends SIGKILL right after SIGTERM, leaving no time to
// drain. Under a service manager, the process that a reload starts is therefore only a launcher. It
// starts the new daemon and later exits, so that systemd adopts that daemon:
//
//	systemd ── old daemon ── launcher ── new daemon    while the new daemon checks its settings
//	systemd ─┬ old daemon                              after the launcher has been dismissed
//	         └ new daemon
//
// If the new daemon fails, the launcher passes its exit code on to the old daemon. All of this is
// implemented on the new daemon's side.

// launcherEnv is the environment variable that holds the PID of a new daemon's launcher. The
// launcher is the short-lived parent process that starts the daemon during a reload under systemd.
const launcherEnv = "LOCKFS_LAUNCHER"

// dismissSignal tells a launcher (see launchSuccessor) to exit.
const dismissSignal = unix.SIGUSR1

// takeLauncherPID returns the PID of this process's launcher (see launchSuccessor), or 0 if it has
// none. It removes launcherEnv from the environment.
func takeLauncherPID() int {
	pid, _ := strconv.Atoi(os.Getenv(launcherEnv))
	os.Unsetenv(launcherEnv)
	return pid
}

// needsLauncher reports whether this process was started by a reload under systemd. If so, it must
// not become the daemon itself, but start the daemon as its child with launchSuccessor.
func needsLauncher(o *settings.Options) bool {
	return o.TakeOver == settings.TakeOverRequired && IsAwaited() && systemd.IsListening()
}

// launchSuccessor makes this process a launcher: an intermediate process that starts the new daemon
// and later exits, so that systemd adopts that daemon. It returns when the new daemon exits or
// sends dismissSignal.
func launchSuccessor() error {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, dismissSignal, unix.SIGTERM)
	program, err := ownProgram() // running /proc/self/exe would name the process "exe"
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
				// The old daemon reads this exit code only if the reload fails.
				return exit.Status(exit.Unavailable)
			}
			// The child has not changed anything yet, and may be stuck reading its settings.
			_ = next.Process.Kill()
		case err := <-ended:
			if code := next.ProcessState.ExitCode(); code >= 0 {
				return exit.Status(code)
			}
			return reloadFailedError("the new daemon has exited: "+err.Error(), "")
		}
	}
}

// dismissLauncher tells this daemon's launcher to exit, and waits until it has. The launcher is the
// intermediate process that starts a new daemon during a reload under systemd. When it exits, this
// daemon is reparented to systemd. dismissLauncher does nothing if there is no launcher.
func dismissLauncher(pid int) error {
	if pid == 0 || os.Getppid() != pid {
		return nil
	}
	return signalAndWait(pid, dismissSignal)
}

// killUnlessExited gives a process, identified by its pidfd, the given time to exit. It kills the
// process if it is still running then.
func killUnlessExited(pidfd int, patience time.Duration) {
	if !process.AwaitExit(pidfd, patience) {
		_ = unix.PidfdSendSignal(pidfd, unix.SIGKILL, nil, 0) // it may have just exited
	}
}

// hasExited reports whether a process is known to have exited or to be exiting.
func hasExited(pid int) bool {
	p, err := kill.Open(pid)
	if err != nil {
		return errors.Is(unix.Kill(pid, 0), unix.ESRCH)
	}
	defer p.Close()
	return p.IsDying()
}

// signalAndWait signals a process, which need not be a child, and waits for it to exit.
func signalAndWait(pid int, sig unix.Signal) error {
	fd, err := unix.PidfdOpen(pid, 0)
	if err == nil {
		defer unix.Close(fd)
		err = unix.PidfdSendSignal(fd, sig, nil, 0)
	}
	if err == nil {
		process.AwaitExit(fd, -time.Second)
	}
	if err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("terminate process %d: %w", pid, err)
	}
	return nil
}
