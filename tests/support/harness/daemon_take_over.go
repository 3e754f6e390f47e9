package harness

import (
	"os/exec"
	"syscall"
	"time"
)

// takeOverProgram reloads a daemon that runs the real lockfs binary, and fails the test if the
// reload fails.
func (d *Daemon) takeOverProgram() {
	d.t.Helper()
	if !d.TryTakeOver() {
		d.t.Fatalf("the next run exited before it was ready:\n%s", d.log)
	}
}

// TryTakeOver attempts a reload: it starts a new lockfs process with --take-over and the extra
// flags in args, and waits until that process is ready and the old one has exited. If the new
// process exits instead, TryTakeOver returns false and d still refers to the old process.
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

// Process is a single daemon process. During a reload, a Daemon has two of them.
type Process struct {
	cmd    *exec.Cmd
	Ready  <-chan struct{} // receives a value when the process is ready
	Exited chan struct{}   // closed when the process has exited
}

// LaunchTakeOver starts a reload without waiting for it, and returns the old and the new process.
// Afterwards, d refers to the new process.
func (d *Daemon) LaunchTakeOver() (before, next Process) {
	d.t.Helper()
	return d.LaunchSuccessor("--take-over")
}

// LaunchSuccessor starts a second daemon process with the extra flags in args, without waiting for
// it. It returns the old and the new process. Afterwards, d refers to the new process.
func (d *Daemon) LaunchSuccessor(args ...string) (before, next Process) {
	d.t.Helper()
	before = Process{cmd: d.cmd, Exited: d.exited}
	d.Launch(args...)
	return before, Process{cmd: d.cmd, Ready: d.ready, Exited: d.exited}
}

func (r Process) PID() int { return r.cmd.Process.Pid }

// Terminate sends the process SIGTERM, as a service manager does.
func (r Process) Terminate() { _ = r.cmd.Process.Signal(syscall.SIGTERM) } // it may have exited

// ExitCode returns the exit code of a process that has exited, or -1 if a signal killed it.
func (r Process) ExitCode() int { return r.cmd.ProcessState.ExitCode() }

// Kill sends the process SIGKILL without waiting for it to exit.
func (r Process) Kill() { _ = r.cmd.Process.Signal(syscall.SIGKILL) } // it may have exited

// IsRunning reports whether the process has not exited yet.
func (r Process) IsRunning() bool {
	select {
	case <-r.Exited:
		return false
	default:
		return true
	}
}

// SwitchTo makes d's methods act on the given process, such as the old or the new process of a
// reload. The process must belong to this daemon.
func (d *Daemon) SwitchTo(r Process) { d.cmd, d.exited = r.cmd, r.Exited }
