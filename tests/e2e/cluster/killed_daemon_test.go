package cluster

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestDaemonKilled kills the daemon of a host on which a process holds a lock. The process may keep
// working until the lease expires, so a waiter on another host must not get the lock before then.
// The waiter must get the lock once the session has expired.
func TestDaemonKilled(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl})
	follower := c.OtherHosts(c.Leader())[0]
	d, other := c.Hosts[follower], c.Hosts[c.Leader()]
	holder, waiter := actor.Start(t, d.LockMount), actor.Start(t, other.LockMount)
	holder.MustReturn("ok", "open f rdwr,creat a", "write f old", "fsync f", "write f lost")
	holder.Listen("f")
	token := parseNumber(holder.Call("token f"))
	waiter.StartCall("open f rdwr,creat a")
	waiter.MustWait()

	leaseEnd := earliestLeaseEnd(t, d)
	d.Kill()
	mustBeGrantedAfter(t, waiter, leaseEnd)
	waiter.MustReturn(`"old"`, "pread f 0 10")
	waiter.MustReturn("0", "xattr a user.lockfs.valid")

	if now := parseNumber(waiter.Call("token f")); now <= token {
		t.Errorf("token %d after %d", now, token)
	}
	waiter.MustReturn("ok", "pwrite f 0 new", "close f")

	t.Run("comes back", func(t *testing.T) {
		d.Start()
		c.WaitForMembers()
		holder.MustReturn("ENOTCONN", "pwrite f 0 x")
		back := actor.Start(t, d.LockMount)
		back.MustReturn("ok", "open f rdwr,creat a")
		back.MustReturn(`"new"`, "pread f 0 10")
		back.MustReturn("1", "xattr a user.lockfs.valid")
	})
}

// TestDaemonRestarts kills a daemon and immediately restarts it. If a process still has a file open
// on the old mount, the old session's locks remain until it closes the file or the session expires.
// Otherwise they are released immediately.
func TestDaemonRestarts(t *testing.T) {
	t.Parallel()
	const hour = "1h" // a TTL so long that a session can only end by being closed
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl})
	follower := c.OtherHosts(c.Leader())[0]
	d, other := c.Hosts[follower], c.Hosts[c.Leader()]
	waiter := actor.Start(t, other.LockMount)

	t.Run("in use", func(t *testing.T) {
		holder := actor.Start(t, d.LockMount)
		holder.MustReturn("ok", "open f rdwr,creat used")
		holder.Listen("f")
		leaseEnd := earliestLeaseEnd(t, d)
		d.Kill()
		d.Launch("--session-ttl", hour)
		waiter.StartCall("open f rdwr,creat used")
		mustBeGrantedAfter(t, waiter, leaseEnd)
		d.WaitReady(limit)
		holder.MustReturn("ENOTCONN", "pread f 0 1")
		waiter.MustReturn("ok", "close f")
		holder.Kill()
	})
	if t.Failed() {
		return
	}

	t.Run("not in use", func(t *testing.T) {
		holder := actor.Start(t, d.LockMount)
		holder.MustReturn("ok", "open f rdwr,creat unused", "write f one", "fsync f")
		d.Kill()
		holder.Kill()
		d.Start("--session-ttl", hour)
		waitForResult(t, waiter, "ok", "open f rdwr,nonblock,creat unused")
		waiter.MustReturn("0", "xattr unused user.lockfs.valid")
		waiter.MustReturn("ok", "close f")
	})
	t.Run("in use for a moment", func(t *testing.T) {
		holder := actor.Start(t, d.LockMount)
		holder.MustReturn("ok", "open f rdwr,creat moment")
		holder.Listen("f")
		d.Kill()
		d.Start("--session-ttl", hour)
		waiter.MustReturn("EAGAIN", "open f rdwr,nonblock moment")
		holder.Kill()
		waitForResult(t, waiter, "ok", "open f rdwr,nonblock moment")
		waiter.MustReturn("ok", "close f")
	})
	// After a reboot, the daemon must let the old session expire instead of closing it. It cannot
	// tell a reboot from being a clone of a machine that is still running.
	t.Run("rebooted", func(t *testing.T) {
		holder := actor.Start(t, d.LockMount)
		holder.MustReturn("ok", "open f rdwr,creat booted")
		d.Kill()
		holder.Kill()
		d.Reboot()
		d.Start()
		waiter.MustReturn("EAGAIN", "open f rdwr,nonblock booted")
	})
}

// TestWhyNamesADeadHostWithACachedLock checks that `lockfs why` names a failed host that still has
// the lock cached, instead of reporting the lock as free. The test runs the command before gossip
// has detected the failure, and again once the host is back with a new session.
func TestWhyNamesADeadHostWithACachedLock(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: harness.LongTTL})
	follower := c.OtherHosts(c.Leader())[0]
	d, other := c.Hosts[follower], c.Hosts[c.Leader()]
	user := actor.Start(t, d.LockMount)
	user.MustReturn("ok", "open f rdonly,creat job")
	for range 20 { // each use is too short to be reported, so no holder is listed
		user.MustReturn("ok", "open g rdwr job", "close g")
	}
	d.Kill()
	for _, restart := range []func(){func() {}, func() { d.Start() }} {
		restart()
		want := "the host " + harness.HostName(follower) + " holds it and does not answer"
		harness.WaitUntil(t, limit, want, func() (string, bool) {
			out := other.RunScript(t, "sync $M; $BIN why $M/job", 0).Out
			if strings.Contains(out, "is free") {
				t.Fatalf("lockfs why says that a lock cached by a dead host is free: %s", out)
			}
			// On a busy machine, the last use may have lasted long enough to be reported.
			return out, strings.Contains(out, want) || strings.Contains(out, "by "+harness.HostName(follower)+":")
		})
	}
}
