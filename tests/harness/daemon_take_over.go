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
	before, next := d.LaunchSuccessor(append([]string{"--take-over"}, args...)...)
	select {
	case <-next.Ready:
	case <-next.Exited:
		d.SwitchTo(before)
		return false
	case <-time.After(startTimeout):
		d.failHung("the take-over")
	}
	select {
	case <-before.Exited:
	case <-time.After(startTimeout):
		d.t.Fatalf("the daemon has handed its mounts over and does not end:\n%s", d.log)
	}
	if code := before.cmd.ProcessState.ExitCode(); code != 0 {
		d.t.Fatalf("the daemon has handed its mounts over and ends with %d:\n%s", code, d.log)
	}
	return true
}

// Process is one process of a daemon.
type Process struct {
	cmd    *exec.Cmd
	Ready  <-chan struct{} // receives a token when the process serves
	Exited chan struct{}   // closed when it has exited
}

// LaunchTakeOver starts the next run of the daemon, which takes the mounts over, and does not wait
// for that. The Daemon stands for the next run then.
func (d *Daemon) LaunchTakeOver() (before, next Process) {
	d.t.Helper()
	return d.LaunchSuccessor("--take-over")
}

// LaunchSuccessor starts another run of the daemon with more flags, and does not wait. The Daemon stands
// for that run then.
func (d *Daemon) LaunchSuccessor(args ...string) (before, next Process) {
	d.t.Helper()
	before = Process{cmd: d.cmd, Exited: d.exited}
	d.Launch(args...)
	return before, Process{cmd: d.cmd, Ready: d.ready, Exited: d.exited}
}

// PID returns the process ID of the run.
func (r Process) PID() int { return r.cmd.Process.Pid }

// Terminate sends the run SIGTERM, as a service manager does.
func (r Process) Terminate() { _ = r.cmd.Process.Signal(syscall.SIGTERM) } // it may have exited

// ExitCode returns the exit code of a run that has exited, -1 if a signal ended it.
func (r Process) ExitCode() int { return r.cmd.ProcessState.ExitCode() }

// Kill kills the process with SIGKILL and does not wait for its end.
func (r Process) Kill() { _ = r.cmd.Process.Signal(syscall.SIGKILL) } // it may have exited

// IsRunning reports whether the process exists.
func (r Process) IsRunning() bool {
	select {
	case <-r.Exited:
		return false
	default:
		return true
	}
}

// SwitchTo makes the Daemon stand for one of its runs.
func (d *Daemon) SwitchTo(r Process) { d.cmd, d.exited = r.cmd, r.Exited }
