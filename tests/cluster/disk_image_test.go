package cluster

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/actor"
	"github.com/lockfs/lockfs/tests/harness"
)

func waitForLog(t *testing.T, d *harness.Daemon, text string) {
	t.Helper()
	harness.WaitUntil(t, limit, "the log says "+text, func() (string, bool) { return d.Log(), strings.Contains(d.Log(), text) })
}

// TestCloneLeavesTheSessionOfItsOriginal boots a clone while the original does not answer.
func TestCloneLeavesTheSessionOfItsOriginal(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Network: true})
	follower := c.OtherHosts(c.Leader())[0]
	original, other := c.Hosts[follower], c.Hosts[c.Leader()]
	clone := c.PrepareClone(follower, original.SaveDisk())
	holder := actor.Start(t, original.LockMount)
	holder.MustReturn("ok", "open f rdwr,creat job")

	c.Network.CutLink(follower)
	clone.Launch()
	waitForLog(t, clone, "must wait until its earlier session has ended")
	c.Network.RestoreLink(follower)
	if code := clone.WaitExit(limit); code != 65 || !strings.Contains(clone.Log(), "is a copy of the other") {
		t.Errorf("the clone exits with %d:\n%s", code, clone.Log())
	}
	holder.MustReturn("ok", "write f kept", "fsync f")
	other.MustRunScript(t, "! flock -n $M/job true")
}

// TestHostStopsWhenTheClusterHasLostItsChanges restores one of three voters from an old disk. The
// third voter has missed the same changes, and the leader is cut off while these two start.
func TestHostStopsWhenTheClusterHasLostItsChanges(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Network: true})
	first := c.Leader()
	leader, restored, absent := c.Hosts[first], c.Hosts[c.OtherHosts(first)[0]], c.Hosts[c.OtherHosts(first)[1]]
	restored.MustRunScript(t, "echo old >$M/value")
	image := restored.SaveDisk()
	absent.MustRunScript(t, "sync $M")
	absent.Kill()
	holder := actor.Start(t, leader.LockMount)
	holder.MustReturn("ok", "open f rdwr,creat job", "write f new", "fsync f")
	job := leader.Shell(t)
	job.MustRun("$BIN run --max-outage 1h $M/long -c 'touch $T/started; sleep 1000' & until [ -e $T/started ]; do sleep 0.02; done")
	restored.Kill()
	restored.RestoreDisk(image)

	c.Network.CutLink(first)
	restored.Launch()
	absent.Launch()
	restored.WaitReady(limit)
	absent.WaitReady(limit)
	c.Network.RestoreLink(first)
	if code := leader.WaitExit(limit); code != 74 || !strings.Contains(leader.Log(), "restored from an older disk") {
		t.Fatalf("the host with the other history exits with %d:\n%s", code, leader.Log())
	}
	if got := holder.Call("pread f 0 3"); got == `"new"` {
		t.Error("its process still has the lock")
	}
	job.MustExit(74, "wait $!")
	restored.MustRunScript(t, "flock $M/job true")

	t.Log("the host stays out, and its snapshot has the lost value")
	if r := leader.MustRefuse(); r.Code != 74 || !strings.Contains(r.Out, "diverged.snap") {
		t.Errorf("the next start exits with %d: %s", r.Code, r.Out)
	}
	rescue := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
	rescue.MustRunScript(t, "$BIN snapshot restore --data-dir $T/data "+leader.Dir+"/data/diverged.snap")
	rescue.Start()
	rescue.MustRunScript(t, "grep -x new $M/job")

	t.Log("it joins again as a new host")
	restored.MustRunScript(t, "$BIN leave --force --mount $M "+harness.HostName(first))
	leader.Start("--reset", "--name", "again", "--join", c.Network.Address(c.OtherHosts(first)[0]))
	leader.MustRunScript(t, "sync $M && test ! -s $M/job")
}
