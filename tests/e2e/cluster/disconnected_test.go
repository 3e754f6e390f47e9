package cluster

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/loopaddr"
)

// hostWithRole returns the index of a host that has the given role. Any role other than "follower"
// selects the leader.
func hostWithRole(c *harness.Cluster, role string) int {
	leader := c.Leader()
	if role == "follower" {
		return c.OtherHosts(leader)[0]
	}
	return leader
}

// TestLinkDown partitions a host that holds a lock. Another host is granted the lock only after the
// holder's lease has expired, and the holder learns that its lock is lost. When the link is
// restored, the host rejoins on its own.
func TestLinkDown(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl, Network: true})
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			cut, file := hostWithRole(c, role), role
			d, others := c.Hosts[cut], c.OtherHosts(cut)
			holder, poller := actor.Start(t, d.LockMount), actor.Start(t, d.LockMount)
			waiter, third := actor.Start(t, c.Hosts[others[0]].LockMount), actor.Start(t, c.Hosts[others[1]].LockMount)
			holder.MustReturn("ok", "open f rdwr,creat "+file, "write f one", "fsync f", "write f two")
			holder.Listen("f")
			poller.MustReturn("ok", "open f rdwr,creat "+file+".p")
			// The lock is held, so poll returns immediately.
			poller.MustReturn("[in]", "poll f in,pri 60000")
			poller.StartCall(fmt.Sprintf("poll f err %d", limit.Milliseconds()))

			leaseEnd := earliestLeaseEnd(t, d)
			c.Network.CutLink(cut)
			waiter.StartCall("open f rdwr,creat " + file)
			waiter.MustWait()
			mustBeGrantedAfter(t, waiter, leaseEnd)
			mustBeLost(t, holder, "f")
			if got := poller.WaitResult(); got != "[err]" && got != "[err hup]" {
				t.Errorf("poll of the lost lock returns %s", got)
			}

			waiter.MustReturn(`"one"`, "pread f 0 10")
			waiter.MustReturn("0", "xattr "+file+" user.lockfs.valid")
			third.MustReturn("EAGAIN", "open f rdwr,nonblock "+file)
			third.MustReturn("ok", "open g rdwr,creat "+file+".new", "write g new", "close g")

			c.Network.RestoreLink(cut)
			waitForResult(t, holder, "ok", "open g rdwr,nonblock "+file+".new")
			holder.MustReturn(`"new"`, "pread g 0 10")
			mustBeLost(t, holder, "f") // the loss is permanent
			holder.MustReturn("EAGAIN", "open h rdwr,nonblock "+file)
			waiter.MustReturn("ok", "close f")
			holder.MustReturn("ok", "open h rdwr "+file)
			c.WaitForMembers()
		})
	}
}

// TestPausedHost pauses a host's daemon for longer than the session TTL, while processes on that
// host hold locks. Calls on the locked descriptors block during the pause. They must fail when the
// daemon resumes, because the locks are lost.
func TestPausedHost(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl})
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			paused, file := hostWithRole(c, role), role
			d, others := c.Hosts[paused], c.OtherHosts(paused)
			holder, writer := actor.Start(t, d.LockMount), actor.Start(t, d.LockMount)
			waiter, keeper := actor.Start(t, c.Hosts[others[0]].LockMount), actor.Start(t, c.Hosts[others[1]].LockMount)
			holder.MustReturn("ok", "open f rdwr,creat "+file, "write f one", "fsync f")
			holder.Listen("f")
			writer.MustReturn("ok", "open f rdwr,creat "+file+".w", "write f one", "fsync f")
			writer.Listen("f")

			leaseEnd := earliestLeaseEnd(t, d)
			d.Pause(t)
			writer.StartCall("pwrite f 0 two")
			waiter.StartCall("open f rdwr,creat " + file)
			mustBeGrantedAfter(t, waiter, leaseEnd)
			waiter.MustReturn("ok", "open g rdwr "+file+".w")

			// Meanwhile, the other hosts have sessions that the paused host knows nothing about. If
			// it was the leader, it must not expire them when it resumes.
			keeper.MustReturn("ok", "open f rdwr,creat "+file+".k", "write f kept", "fsync f")

			d.Continue()
			if got := writer.WaitResult(); got != "EIO" {
				t.Errorf("a write under the lost lock: %s", got)
			}
			mustBeLost(t, holder, "f")
			if holder.Call("open g rdwr,nonblock "+file) == "ok" {
				t.Error("granted a lock that another host holds")
			}

			waitForResult(t, holder, "ok", "open g rdwr,nonblock,creat "+file+".new")
			keeper.MustReturn("ok", "pwrite f 0 still", "fsync f")
			waiter.MustReturn("ok", "pwrite f 0 two", "fsync f", "close f")
			holder.MustReturn(`"two"`, "open g rdwr "+file, "pread g 0 10")
			c.WaitForMembers()
		})
	}
}

// TestJeopardy pauses two of three hosts until half of the third host's lease has passed without a
// renewal. The third host must report jeopardy and stop granting its cached locks until the other
// two resume. No lock may be lost.
func TestJeopardy(t *testing.T) {
	t.Parallel()
	// The long TTL leaves the paused hosts about 15 s to resume before the lease expires.
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: 30 * time.Second})
	alone := c.OtherHosts(c.Leader())[0]
	d := c.Hosts[alone]
	holder, other := actor.Start(t, d.LockMount), actor.Start(t, d.LockMount)
	holder.MustReturn("ok", "open f rdwr,creat held", "write f one", "fsync f")
	// Holding PR keeps the host lock on this host.
	other.MustReturn("ok", "open f rdwr,creat cached", "close f", "open g rdonly cached@pr")
	w := &noticeWatcher{Process: clientproc.Start(t, "notices", "block", filepath.Join(d.LockMount, ".lockfs/events")), host: "alone"}
	w.waitForNotices(t, "ready")

	for _, i := range c.OtherHosts(alone) {
		c.Hosts[i].Pause(t)
	}
	w.waitForNotices(t, "jeopardy")
	other.StartCall("open f rdonly cached@pr")
	if got, waiting := other.IsWaiting(); !waiting {
		t.Errorf("a request for a cached lock in jeopardy: %s", got)
	}

	for _, i := range c.OtherHosts(alone) {
		c.Hosts[i].Continue()
	}
	w.waitForNotices(t, "safe")
	if got := other.WaitResult(); got != "ok" {
		t.Errorf("the request after the jeopardy: %s", got)
	}
	holder.MustReturn("ok", "pwrite f 0 two", "fsync f")
}

// TestHostWithoutEntriesLosesItsLease blocks the connections over which a host receives the log,
// while its own proposals still reach the leader. Its renewals are committed, but it never applies
// them, so its lease must expire.
func TestHostWithoutEntriesLosesItsLease(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl, Network: true})
	followers := c.OtherHosts(c.Leader())
	cut, third := followers[0], followers[1]
	holder, other := actor.Start(t, c.Hosts[cut].LockMount), actor.Start(t, c.Hosts[third].LockMount)
	holder.MustReturn("ok", "open f rdwr,creat a", "write f one", "fsync f")
	holder.Listen("f")
	holder.StartCall(fmt.Sprintf("poll f err %d", limit.Milliseconds()))

	c.Network.CutPort(cut, loopaddr.Port)
	if got := holder.WaitResult(); got != "[err]" && got != "[err hup]" {
		t.Errorf("poll returns %s", got)
	}
	mustBeLost(t, holder, "f")
	other.MustReturn("ok", "open g rdwr,creat b", "write g two", "close g")

	c.Network.RestorePort(cut, loopaddr.Port)
	waitForResult(t, holder, "ok", "open g rdwr,nonblock b")
	holder.MustReturn(`"two"`, "pread g 0 10")
	if got := other.Call("open f rdwr,creat a"); got != "ok" { // the holder's session has ended
		t.Errorf("open of the file whose holder lost its lease = %s, want ok", got)
	}
}

// TestNamesChangeWhileHostIsPartitioned changes names in a directory while a partitioned host still
// has cached locks on files in it. An operation may fail with EBUSY, but must not hang. All
// operations must succeed once that host's session has expired.
func TestNamesChangeWhileHostIsPartitioned(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: harness.LongTTL, Network: true})
	cut := c.OtherHosts(c.Leader())[0]
	others := c.OtherHosts(cut)
	away, a, b := actor.Start(t, c.Hosts[cut].LockMount), actor.Start(t, c.Hosts[others[0]].LockMount), actor.Start(t, c.Hosts[others[1]].LockMount)
	away.MustReturn("ok", "mkdir d", "mkdir d/sub")
	for _, name := range []string{"x", "y", "sub/z"} {
		for range 3 { // repeated use makes the host cache the lock
			away.MustReturn("ok", "open f rdwr,creat d/"+name, "write f one", "close f")
		}
	}
	away.MustReturn("ok", "open f rdwr,creat d/held")
	away.Listen("f")
	c.Network.CutLink(cut)

	// An operation may wait for the partitioned host for up to --op-timeout, which is 5 s. The test
	// does not measure this, because the machine may be busy.
	for _, step := range []struct {
		by   *actor.Actor
		call string
		want []string
	}{
		{a, "mkdir d/new", []string{"ok"}},
		{a, "mknod d/new/file", []string{"ok"}},
		{a, "unlink d/x", []string{"EBUSY", "ok"}},
		{b, "rename d/y d/y2", []string{"EBUSY", "ok"}},
		{a, "rename d/sub d/sub2", []string{"EBUSY", "ok"}},
		{b, "unlink d/held", []string{"EBUSY", "ok"}},
		{a, "open g rdwr,creat d/more", []string{"ok"}},
		{away, "mkdir d/mine", []string{"EIO"}},
		{away, "unlink d/x", []string{"EIO"}},
	} {
		if got := step.by.Call(step.call); !slices.Contains(step.want, got) {
			t.Errorf("%s: %s, want one of %v", step.call, got, step.want)
		}
	}

	for _, call := range []string{"unlink d/x", "rename d/y d/y2", "rename d/sub d/sub2", "unlink d/held"} {
		harness.WaitUntil(t, limit, call, func() (string, bool) {
			got := b.Call(call)
			return got, got == "ok" || got == "ENOENT" // ENOENT: it already succeeded above
		})
	}
	mustBeLost(t, away, "f")

	c.Network.RestoreLink(cut)
	waitForResult(t, away, "ok", "mkdir d/mine")
	for _, x := range []*actor.Actor{away, a, b} {
		waitForResult(t, x, "[mine more new sub2 y2]", "list d")
	}
}
