package cluster

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/actor"
	"github.com/lockfs/lockfs/tests/harness"
)

// TestDaemonKilled kills the daemon of a host whose process holds a lock. The process may work on
// until the lease ends, so the lock is not granted before. Another host gets it when the session
// has ended.
func TestDaemonKilled(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl})
	follower := c.OtherHosts(c.Leader())[0]
	d, other := c.Hosts[follower], c.Hosts[c.Leader()]
	holder, waiter := actor.Start(t, d.LockMount), actor.Start(t, other.LockMount)
	holder.MustReturn("ok", "open f rdwr,creat a", "write f old", "fsync f", "write f lost")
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

// TestDaemonRestarts kills a daemon and starts it again at once. If a process still has a file of
// the old mount open, its locks stay until it closes the file or the old session ends. If there is
// no such process, the locks are free at once.
func TestDaemonRestarts(t *testing.T) {
	t.Parallel()
	const hour = "1h" // time to live of a session that must end before its time
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl})
	follower := c.OtherHosts(c.Leader())[0]
	d, other := c.Hosts[follower], c.Hosts[c.Leader()]
	waiter := actor.Start(t, other.LockMount)

	t.Run("in use", func(t *testing.T) {
		holder := actor.Start(t, d.LockMount)
		holder.MustReturn("ok", "open f rdwr,creat used")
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
		d.Kill()
		d.Start("--session-ttl", hour)
		waiter.MustReturn("EAGAIN", "open f rdwr,nonblock moment")
		holder.Kill()
		waitForResult(t, waiter, "ok", "open f rdwr,nonblock moment")
		waiter.MustReturn("ok", "close f")
	})
	// A clone would look the same, and its original might still run.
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

// TestWhyNamesADeadHostWithACachedLock asks before gossip has noticed the failure, and again when
// the host is back with a new session.
func TestWhyNamesADeadHostWithACachedLock(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{})
	follower := c.OtherHosts(c.Leader())[0]
	d, other := c.Hosts[follower], c.Hosts[c.Leader()]
	user := actor.Start(t, d.LockMount)
	user.MustReturn("ok", "open f rdonly,creat job")
	for range 20 { // each too short to be reported, which would show a holder
		user.MustReturn("ok", "open g rdwr job", "close g")
	}
	d.Kill()
	for _, restart := range []func(){func() {}, func() { d.Start() }} {
		restart()
		want := "the host " + harness.HostName(follower) + " holds it and does not answer"
		harness.WaitUntil(t, limit, want, func() (string, bool) {
			out := other.RunScript(t, "sync $M; $BIN why $M/job", 0).Out
			if strings.Contains(out, "is free") {
				t.Fatal(out)
			}
			// A busy machine may have reported the last use after all.
			return out, strings.Contains(out, want) || strings.Contains(out, "by "+harness.HostName(follower)+":")
		})
	}
}
