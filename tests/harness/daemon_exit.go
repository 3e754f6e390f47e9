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

// This file has the ways in which a daemon stops: on request, killed, paused, or by force because
// it hangs.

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

// DescribeProcess says whether the daemon's process is running, or how it ended.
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

// WaitExit waits until the daemon has exited and returns its exit code, or -1 if a signal ended it.
// The test fails after the limit.
func (d *Daemon) WaitExit(limit time.Duration) int {
	d.t.Helper()
	select {
	case <-d.exited:
	case <-time.After(limit):
		d.failHung(fmt.Sprintf("the daemon, %v after the request to exit", limit))
	}
	return d.cmd.ProcessState.ExitCode()
}

// Kill kills the daemon as kill -9 does and waits until it has exited. Its mounts stay, without a
// server. The test fails if the daemon cannot die because it waits for its own mount.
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

// Pause stops the daemon as SIGSTOP does, until Continue or the end of the test. A process that
// touches one of its mounts meanwhile hangs.
func (d *Daemon) Pause(t testing.TB) {
	t.Helper()
	// runs before the cleanups that end the processes which hang in the mounts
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
			// A thread that raises an inotify event may wait in the kernel (D) for an answer of the
			// daemon itself.
			stopped = stopped && (strings.HasPrefix(flag, "T") || strings.HasPrefix(flag, "D"))
		}
		return state, stopped && len(threads) > 0
	})
}

// Continue ends a Pause.
func (d *Daemon) Continue() {
	d.Signal(syscall.SIGCONT)
	d.paused = false
}

// cleanUp stops the daemon at the end of the test and removes its mounts and directories, even if
// processes hang in them.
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
		for _, point := range d.mountPoints() {
			// a dead mount of an earlier run may be below
			for unix.Unmount(point, unix.MNT_DETACH) == nil {
			}
		}
		if d.t.Failed() {
			d.t.Logf("the daemon's log:\n%s", d.log)
		}
		_ = os.RemoveAll(d.Dir)
	})
}

// failHung ends the test because something waited past its time limit. It kills the daemon first,
// since only that frees a process that the kernel holds in a request.
func (d *Daemon) failHung(name string) {
	d.t.Helper()
	d.killWithStacks(2 * time.Second)
	d.t.Fatalf("still running after its time limit: %s\n%s", name, d.log)
}

// killWithStacks kills the daemon, but first lets it write the stacks of its goroutines to the log
// for a short time.
func (d *Daemon) killWithStacks(wait time.Duration) {
	d.Signal(syscall.SIGQUIT)
	select {
	case <-d.exited:
	case <-time.After(wait):
	}
	d.Kill()
}

// abortConnections ends the FUSE connections of the mounts by force.
func (d *Daemon) abortConnections() {
	for _, point := range d.mountPoints() {
		var st unix.Statx_t
		if unix.Statx(unix.AT_FDCWD, point, unix.AT_STATX_DONT_SYNC, 0, &st) != nil || st.Dev_major != 0 {
			continue // this is not a mount
		}
		abort, err := fusectl.OpenAbortSwitch(st.Dev_minor)
		if err != nil {
			continue // the connection has ended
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
