package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/fusectl"
)

// This file contains the ways to stop a daemon: shutting it down, killing it, pausing it, and
// forcing it to exit when it hangs.

// IsRunning reports whether the daemon's process exists and is not paused.
func (d *Daemon) IsRunning() bool {
	if d.cmd == nil || d.paused {
		return false
	}
	select {
	case <-d.exited:
		return false
	default:
		return true
	}
}

// DescribeProcess reports, for a failure message, whether the daemon is running or how it exited.
func (d *Daemon) DescribeProcess() string {
	select {
	case <-d.exited:
		return fmt.Sprintf("process %d ended with %v", d.PID(), d.cmd.ProcessState)
	default:
		return fmt.Sprintf("process %d is running", d.PID())
	}
}

// Terminate sends the daemon SIGTERM, as a service manager does. It does not wait; see WaitExit.
func (d *Daemon) Terminate() { d.Signal(syscall.SIGTERM) }

// Signal sends the daemon a signal. It does nothing if the daemon has exited.
func (d *Daemon) Signal(sig syscall.Signal) { _ = d.cmd.Process.Signal(sig) }

// WaitExit waits for the daemon to exit and returns its exit code, or -1 if a signal killed it. If
// the timeout expires, it kills the daemon and fails the test.
func (d *Daemon) WaitExit(limit time.Duration) int {
	d.t.Helper()
	select {
	case <-d.exited:
	case <-time.After(limit):
		d.failHung(fmt.Sprintf("the daemon, %v after the request to exit", limit))
	}
	return d.cmd.ProcessState.ExitCode()
}

// Kill sends the daemon SIGKILL and waits for it to exit. It does not unmount anything. The test
// fails if the daemon cannot die because it is blocked on its own mount.
func (d *Daemon) Kill() {
	d.Signal(syscall.SIGKILL)
	select {
	case <-d.exited:
	case <-time.After(stopTimeout):
		d.t.Errorf("the daemon still exists %v after it was killed", stopTimeout)
		d.abortConnections()
		<-d.exited
	}
}

// Pause stops the daemon with SIGSTOP until Continue is called or the test ends. Any process that
// accesses one of its mounts in the meantime hangs.
func (d *Daemon) Pause(t testing.TB) {
	t.Helper()
	// Cleanups run in reverse order, so the daemon resumes before earlier cleanups try to kill the
	// processes that are blocked on its mounts.
	t.Cleanup(d.Continue)
	d.paused = true
	d.Signal(syscall.SIGSTOP)

	WaitUntil(t, commandTimeout, "all threads of the daemon are stopped", func() (string, bool) {
		state, stopped := "", true
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", d.PID()))
		for _, stat := range threads {
			text, _ := os.ReadFile(stat) // empty if the thread has exited
			state += string(text)
			_, flag, _ := strings.Cut(string(text), ") ")
			// A thread that emits an inotify event may be in uninterruptible sleep (D), waiting for
			// a reply from the paused daemon itself.
			stopped = stopped && (strings.HasPrefix(flag, "T") || strings.HasPrefix(flag, "D"))
		}
		return state, stopped && len(threads) > 0
	})
}

// Continue resumes a daemon that was stopped by Pause.
func (d *Daemon) Continue() {
	d.Signal(syscall.SIGCONT)
	d.paused = false
}

// cleanUp stops the daemon at the end of the test and removes its mounts and directories, even if
// processes are blocked on them.
func (d *Daemon) cleanUp() {
	d.cleanUpOnce.Do(func() {
		if d.cmd != nil && d.cmd.Process != nil {
			d.Terminate()
			select {
			case <-d.exited:
			case <-time.After(stopTimeout):
				d.t.Errorf("the daemon did not exit within %v of SIGTERM", stopTimeout)
				d.killWithStacks(time.Second)
			}
		}

		if d.t.Failed() {
			d.t.Logf("the daemon's log:\n%s", d.log)
		}
		RemoveMountPoints(d.t, d.Dir)
	})
}

// failHung fails the test because the named operation timed out. It kills the daemon first, since
// nothing else unblocks a process that is waiting for a FUSE reply.
func (d *Daemon) failHung(name string) {
	d.t.Helper()
	d.killWithStacks(2 * time.Second)
	d.t.Fatalf("still running after its time limit: %s\n%s", name, d.log)
}

// killWithStacks sends SIGQUIT, so that the daemon dumps its goroutine stacks to the log. It kills
// the daemon if it has not exited within the given time.
func (d *Daemon) killWithStacks(wait time.Duration) {
	d.Signal(syscall.SIGQUIT)
	select {
	case <-d.exited:
	case <-time.After(wait):
	}
	d.Kill()
}

// abortConnections aborts the FUSE connection of each of the daemon's mounts.
func (d *Daemon) abortConnections() {
	for _, point := range d.mountPoints() {
		var st unix.Statx_t
		if unix.Statx(unix.AT_FDCWD, point, unix.AT_STATX_DONT_SYNC, 0, &st) != nil || st.Dev_major != 0 {
			continue // this is not a mount
		}
		abort, err := fusectl.OpenAbortSwitch(st.Dev_minor)
		if err != nil {
			continue // the connection is already closed
		}
		if _, err := abort.WriteString("1"); err != nil {
			d.t.Errorf("abort the connection of %s: %v", point, err)
		}
		_ = abort.Close()
	}
}

// mountPoints returns the mount points of all hosts that the process serves.
func (d *Daemon) mountPoints() (points []string) {
	for _, host := range append(slices.Clone(d.otherHosts), d) {
		for _, mount := range host.mounts {
			_, point, _ := strings.Cut(mount, ":")
			points = append(points, point)
		}
	}
	return points
}
