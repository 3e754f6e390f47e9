package cluster

import (
	"fmt"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestQuorumLost kills two of three hosts. On the third, a request that needs the log blocks, fails
// or times out according to its options, and reads succeed until the lease expires. Everything
// works again once the two hosts are back.
func TestQuorumLost(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl})
	left := c.OtherHosts(c.Leader())[0]
	killed := c.OtherHosts(left)
	d := c.Hosts[left]
	a, waiter, reader, flocker := actor.Start(t, d.LockMount), actor.Start(t, d.LockMount), actor.Start(t, d.LockMount), actor.Start(t, d.LockMount)
	a.MustReturn("ok", "open f rdwr,creat a", "write f one", "fsync f")
	a.Listen("f")

	// The surviving host knows these files, but another host has their locks cached.
	for _, file := range []string{"cold", "tried", "waited"} {
		actor.Start(t, c.Hosts[killed[0]].LockMount).MustReturn("ok", "open f rdwr,creat "+file, "write f two", "close f")
	}
	waitForResult(t, reader, `3`, "size waited")
	reader.MustReturn("ok", "open r rdonly cold")
	reader.MustReturn(`"two"`, "pread r 0 10")
	flocker.MustReturn("ok", "open f rdonly waited")

	leaseEnd := earliestLeaseEnd(t, d)
	for _, host := range killed {
		c.Hosts[host].Kill()
	}
	if got := reader.Call("pread r 0 10"); got != `"two"` && !hasPassed(leaseEnd) {
		t.Errorf("a read during the lease returns %s", got)
	}
	waiter.StartCall("open f rdwr,creat cold")
	flocker.StartCall("flock f ex")
	a.MustReturn("EAGAIN", "open g rdwr,nonblock tried")
	a.MustReturn("ETIMEDOUT", "open g rdonly tried@ex,wait=1s")

	harness.WaitUntil(t, limit, "reads fail after the end of the lease", func() (string, bool) {
		got := reader.Call("pread r 0 10")
		if got == "EIO" && !hasPassed(leaseEnd) {
			t.Error("a read failed during the lease")
		}
		return got, got == "EIO"
	})
	mustBeLost(t, a, "f")
	a.MustReturn("EIO", "mkdir x")
	waiter.MustWait()
	flocker.MustWait()

	for _, host := range killed {
		c.Hosts[host].Launch()
	}
	for _, host := range killed {
		c.Hosts[host].WaitReady(limit)
	}
	waiter.MustResult("ok")
	flocker.MustResult("ok")
	waitForResult(t, reader, `"two"`, "pread r 0 10")
	waitForResult(t, a, "ok", "mkdir x")
	waitForResult(t, actor.Start(t, c.Hosts[killed[0]].LockMount), "[a cold tried waited x]", "list .")
	c.WaitForMembers()
}

// TestRollingRestart restarts each host in turn with SIGTERM, including the leader, while clients
// on the other hosts increment counters. The clients get no error, and no increment is lost.
func TestRollingRestart(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{})
	var history counterHistory
	for host, d := range c.Hosts {
		var running []*clientproc.Process
		for _, other := range c.OtherHosts(host) {
			for i := range 2 {
				running = append(running, clientproc.Start(t, "count", c.Hosts[other].LockMount, fmt.Sprint("n", i)))
			}
		}
		clientproc.WaitForMoreLines(t, 2, running...)

		begin := len(d.Log())
		d.Terminate()
		if code := d.WaitExit(limit); code != 0 {
			t.Errorf("host %d exits %d:\n%s", host, code, d.Log()[begin:])
		}
		clientproc.WaitForMoreLines(t, 2, running...)
		d.Start()
		c.WaitForMembers()
		clientproc.WaitForMoreLines(t, 2, running...)

		for _, p := range running {
			p.Stop()
		}
		for i, p := range running {
			if errno := history.record(t, fmt.Sprint("n", i%2), p.Wait()); errno != "stopped" {
				t.Errorf("a client of another host got %s while host %d was restarted", errno, host)
			}
		}
	}
	history.check(t, c.Hosts[0])

	// Stop all hosts concurrently. The last ones to shut down have no quorum.
	for _, d := range c.Hosts {
		d.Terminate()
	}
	for host, d := range c.Hosts {
		if code := d.WaitExit(limit); code != 0 {
			t.Errorf("host %d, stopped together with the others, exits %d:\n%s", host, code, d.Log())
		}
	}
}

// TestStoppedOneByOne stops the hosts one at a time, and then restarts them. The last host has no
// quorum and cannot close its session, but the values that it wrote must remain valid.
func TestStoppedOneByOne(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{})
	for i, d := range c.Hosts {
		d.MustRunScript(t, fmt.Sprintf("for i in 1 2 3; do echo kept > $M/%d$i || exit; done", i))
	}

	for host, d := range c.Hosts {
		if host == len(c.Hosts)-1 {
			harness.WaitUntil(t, limit, "the last host has no leader", func() (string, bool) {
				leader := d.Status()["leader"]
				return leader, leader == ""
			})
		}
		d.Terminate()
		if code := d.WaitExit(limit); code != 0 {
			t.Errorf("host %d exits %d:\n%s", host, code, d.Log())
		}
	}

	for _, d := range c.Hosts {
		d.Launch()
	}
	for _, d := range c.Hosts {
		d.WaitReady(limit)
	}

	r := c.Hosts[0].RunScript(t, `cat $M/* | sort | uniq -c
		for f in $M/*; do getfattr --absolute-names --only-values -n user.lockfs.valid $f; done`, limit)
	if want := "      9 kept\n111111111"; r.Out != want {
		t.Errorf("values and validity flags after the restart = %q, want %q", r.Out, want)
	}
}
