package recovery

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// mustEndCleanly waits for the daemon to exit, and checks that its exit code is 0 and that it left
// no mounts behind.
func mustEndCleanly(t *testing.T, d *harness.Daemon, limit time.Duration) {
	t.Helper()
	if code := d.WaitExit(limit); code != 0 {
		t.Errorf("exit code %d", code)
	}
	if r := d.RunScript(t, `grep -c " $T/.* - fuse" /proc/self/mountinfo || true; ls -A $M`, 0); r.Out != "0\n" {
		t.Errorf("the daemon left mounts: %s", r.Out)
	}
}

// TestDrain sends SIGTERM to a daemon with --drain while processes hold locks. The daemon stops
// granting locks, and exits once the holders have released theirs. Values committed during the
// drain are kept.
func TestDrain(t *testing.T) {
	t.Parallel()
	d := prepareDaemon(t, "--drain", hour)
	d.Start()
	holder, waiter, other := actor.Start(t, d.LockMount), actor.Start(t, d.LockMount), actor.Start(t, d.LockMount)
	holder.MustReturn("ok", "open f rdwr,creat a", "write f one")
	other.MustReturn("ok", "open g rdwr,creat b", "close g", "open g rdonly b")
	waiter.StartCall("open f rdwr a")
	waiter.MustWait()

	d.Signal(syscall.SIGTERM)
	if got := waiter.WaitResultWithin(margin); got != "ENOLCK" {
		t.Errorf("the waiting request gets %s", got)
	}
	other.MustReturn("ENOLCK", "open f rdwr b")
	other.MustReturn("ENOLCK", "flock g sh")
	other.MustReturn("ENOLCK", "open p rdwr "+d.PosixMount+"/b", "lock p w 0 1")
	other.MustReturn(`""`, "pread g 0 10") // reads and name changes still work
	other.MustReturn("ok", "mkdir d", "rmdir d")
	other.MustReturn("ok", "close g", "close p")

	holder.MustReturn("[]", "poll f err 0")
	holder.MustReturn("ok", "pwrite f 0 two", "fsync f", "close f")
	mustEndCleanly(t, d, margin)

	d.Start()
	if got := readValue(other, "a"); got != "two" {
		t.Errorf("the value is %s", got)
	}
	other.MustReturn("1", "xattr a user.lockfs.valid")
}

// TestDrainTimesOut sends SIGTERM while a process holds a lock that it never releases. The lock is
// lost when --drain has elapsed.
func TestDrainTimesOut(t *testing.T) {
	t.Parallel()
	const drain = 1500 * time.Millisecond
	d := prepareDaemon(t, "--drain", drain.String())
	d.Start()
	holder := actor.Start(t, d.LockMount)
	holder.MustReturn("ok", "open f rdwr,creat a", "write f one", "fsync f", "write f two")

	begin := time.Now()
	d.Signal(syscall.SIGTERM)
	holder.StartCall(fmt.Sprintf("poll f pri %d", (drain + margin).Milliseconds()))
	switch got := holder.WaitResultWithin(drain + margin); got {
	case "[err hup]", "[err]", "[pri err hup]":
	default:
		t.Errorf("poll of the lost lock: %s", got)
	}
	if took := time.Since(begin); took < drain {
		t.Errorf("the holder had only %v", took)
	}

	mustEndCleanly(t, d, margin)
	for _, call := range []string{"write f three", "fsync f"} {
		if got := holder.Call(call); got != "ENOTCONN" && got != "EIO" {
			t.Errorf("%s after the daemon has exited = %s, want ENOTCONN or EIO", call, got)
		}
	}
	holder.Call("close f")

	d.Start()
	if got := readValue(holder, "a"); got != "one" {
		t.Errorf("the value is %s", got)
	}
	holder.MustReturn("ok", "open f rdwr,nonblock a")
}

// TestSecondSignalEndsDrain checks that a second signal during the drain makes the daemon exit
// immediately.
func TestSecondSignalEndsDrain(t *testing.T) {
	t.Parallel()
	d := prepareDaemon(t, "--drain", hour)
	d.Start()
	holder := actor.Start(t, d.LockMount)
	holder.MustReturn("ok", "open f rdwr,creat a")
	d.Signal(syscall.SIGINT)
	holder.MustReturn("[]", "poll f pri 300")
	d.Signal(syscall.SIGTERM)
	mustEndCleanly(t, d, margin)
}
