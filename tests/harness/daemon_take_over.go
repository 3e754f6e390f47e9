package harness

import (
	"os/exec"
	"syscall"
	"time"
)

// takeOverProgram is TakeOver for the lockfs program.
func (d *Daemon) takeOverProgram() {
	d.t.Helper()
	if !d.TryTakeOver() {
		d.t.Fatalf("the next run exited before it was ready:\n%s", d.log)
	}
}

// TryTakeOver starts the next run of the lockfs program, with more flags. It waits until that run
// serves and the one before has ended. It returns false if the next run gives up. The Daemon then
// stands for the run before.
func (d *Daemon) TryTakeOver(args ...string) bool {
	d.t.Helper()
	before, next := d.LaunchNext(append([]string{"--take-over"}, args...)...)
	select {
	case <-next.Ready:
	case <-next.Exited:
		d.Follow(before)
		return false
	case <-time.After(startTime):
		d.failHung("the take-over")
	}
	select {
	case <-before.Exited:
	case <-time.After(startTime):
		d.t.Fatalf("the daemon has handed its mounts over and does not end:\n%s", d.log)
	}
	if code := before.cmd.ProcessState.ExitCode(); code != 0 {
		d.t.Fatalf("the daemon has handed its mounts over and ends with %d:\n%s", code, d.log)
	}
	return true
}

// Run is one process of a daemon.
type Run struct {
	cmd    *exec.Cmd
	Ready  <-chan struct{} // receives a token when the process serves
	Exited chan struct{}   // closed when it has exited
}

// LaunchTakeOver starts the next run of the daemon, which takes the mounts over, and does not wait
// for that. The Daemon stands for the next run then.
func (d *Daemon) LaunchTakeOver() (before, next Run) {
	d.t.Helper()
	return d.LaunchNext("--take-over")
}

// LaunchNext starts another run of the daemon with more flags, and does not wait. The Daemon stands
// for that run then.
func (d *Daemon) LaunchNext(args ...string) (before, next Run) {
	d.t.Helper()
	before = Run{cmd: d.cmd, Exited: d.exited}
	d.Launch(args...)
	return before, Run{cmd: d.cmd, Ready: d.ready, Exited: d.exited}
}

// PID returns the process ID of the run.
func (r Run) PID() int { return r.cmd.Process.Pid }

// Terminate sends the run SIGTERM, as a service manager does.
func (r Run) Terminate() { _ = r.cmd.Process.Signal(syscall.SIGTERM) } // it may have exited

// ExitCode returns the exit code of a run that has exited, -1 if a signal ended it.
func (r Run) ExitCode() int { return r.cmd.ProcessState.ExitCode() }

// Kill kills the process with SIGKILL and does not wait for its end.
func (r Run) Kill() { _ = r.cmd.Process.Signal(syscall.SIGKILL) } // it may have exited

// IsRunning reports whether the process exists.
func (r Run) IsRunning() bool {
	select {
	case <-r.Exited:
		return false
	default:
		return true
	}
}

// Follow makes the Daemon stand for one of its runs.
func (d *Daemon) Follow(r Run) { d.cmd, d.exited = r.cmd, r.Exited }
