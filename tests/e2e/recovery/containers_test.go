package recovery

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// containerArgs returns the flags for a daemon in a container. Its argument becomes the --instance
// flag, which identifies the container. To simulate a restart of the same container, pass the same
// name again.
func containerArgs(instance string) []string {
	return []string{"--take-over=if-running", "--instance", instance}
}

// isIdle reports whether a daemon process has handed over and is waiting to be terminated.
func isIdle(r harness.Process) bool {
	command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", r.PID())) // empty if it has exited
	return string(command) == "lockfs\x00idle\x00"
}

func waitUntilIdle(t *testing.T, d *harness.Daemon, r harness.Process) {
	t.Helper()
	harness.WaitUntil(t, margin, "the run that has handed over is idle", func() (string, bool) { return d.Log(), isIdle(r) })
}

// mustEnd sends SIGTERM to a former daemon that has handed over to a newer container. The process
// must either exit with code 0 or be killed by the signal. The latter can happen because it
// re-executes itself after the handover, and briefly has no signal handler.
func mustEnd(t *testing.T, r harness.Process) {
	t.Helper()
	r.Terminate()
	select {
	case <-r.Exited:
	case <-time.After(margin):
		t.Fatal("a run does not end after SIGTERM")
	}
	if code := r.ExitCode(); code > 0 {
		t.Errorf("a run ends with %d", code)
	}
}

// TestRollingUpdate starts a daemon in a container, and then a second container with the same
// command line, which takes over. The first container idles until it is terminated. If it is
// restarted before then, it must not take the mounts back.
func TestRollingUpdate(t *testing.T) {
	d := prepareApart(t)
	d.Start(containerArgs("first")...)
	holder, waiter := d.Shell(t), d.Shell(t)
	ready := `$BIN ready --data-dir $T/data --instance `
	holder.MustRun(ready + `first; exec 9<>$M/held; $BIN value 9 --set kept`)
	holder.MustExit(1, ready+`next`)
	waits := waiter.Start(`flock $M/held cat $M/held`)
	waits.MustWait(100 * time.Millisecond)

	first, next := d.LaunchSuccessor(containerArgs("next")...)
	d.WaitReady(margin)
	waitUntilIdle(t, d, first)
	holder.MustRun(ready + `next && ` + ready + `first`)
	if out := holder.MustExit(69, `$BIN reload --data-dir $T/data 2>&1`); !strings.Contains(out, "start a new container") {
		t.Errorf("reload says %q", out)
	}

	first.Kill()
	<-first.Exited
	_, first = d.LaunchSuccessor(containerArgs("first")...)
	waitUntilIdle(t, d, first)
	d.SwitchTo(next)
	mustEnd(t, first)

	waits.MustWait(100 * time.Millisecond)
	holder.MustRun(`$BIN token 9; exec 9>&-`)
	if r := waits.Wait(); r.Code != 0 || strings.TrimSpace(r.Out) != "kept" {
		t.Errorf("the request that waited: %d %s", r.Code, r.Out)
	}
}

// TestKilledContainerIsReplaced kills a daemon and starts another, each in a separate mount
// namespace that simulates a container. The new container starts with a copy of the dead mount. Its
// daemon must replace that mount both inside and outside the container.
func TestKilledContainerIsReplaced(t *testing.T) {
	d := prepareApart(t)
	d.Start(containerArgs("first")...)
	s := d.Shell(t)
	s.MustRun(`echo kept >$M/value`)
	d.Kill()
	s.MustExit(1, `cat $M/value`)
	d.Start(containerArgs("next")...)
	if value := s.MustRun(`cat $M/value`); value != "kept\n" {
		t.Errorf("the value is %q", value)
	}
	if n := s.MustRun(`grep -c " $M fuse" /proc/self/mounts`); n != "1\n" {
		t.Errorf("%s mounts are at the mount point", n)
	}
}

// TestContainersStartConcurrently starts two daemons for one host at the same time. One of them
// must mount the file system, and then hand it over to the other.
func TestContainersStartConcurrently(t *testing.T) {
	d := prepareApart(t)
	d.Launch(containerArgs("a")...)
	a, b := d.LaunchSuccessor(containerArgs("b")...)
	harness.WaitUntil(t, margin, "one of two daemons is idle", func() (string, bool) { return d.Log(), isIdle(a) || isIdle(b) })
	idle, serves := a, b
	if isIdle(b) {
		idle, serves = b, a
	}
	d.SwitchTo(serves)
	mustEnd(t, idle)
	d.Shell(t).MustRun(`until $BIN ready --data-dir $T/data; do sleep 0.02; done; flock -n $M/x true`)
}

// TestContainerStartsWhileAnotherEnds starts a new container's daemon while the old container's
// daemon is shutting down. The old daemon is waiting for a holder to release its lock. The new
// daemon must not become ready until that drain is over.
func TestContainerStartsWhileAnotherEnds(t *testing.T) {
	d := prepareApart(t)
	d.Start(append(containerArgs("first"), "--drain", hour)...)
	holder, s := d.Shell(t), d.Shell(t)
	holder.MustRun(`exec 9<>$M/held`)

	d.Terminate()
	s.WaitUntil(`! flock -n $M/other true`)
	first, next := d.LaunchSuccessor(containerArgs("next")...)
	d.MustNotBeReady(500 * time.Millisecond)
	holder.MustRun(`exec 9>&-`)
	d.WaitReady(margin)
	<-first.Exited
	if code := first.ExitCode(); code != 0 || !next.IsRunning() {
		t.Errorf("the first daemon ends with %d", code)
	}
	s.MustRun(`flock -n $M/held true`)
}
