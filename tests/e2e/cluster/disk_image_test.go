package cluster

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func waitForLog(t *testing.T, d *harness.Daemon, text string) {
	t.Helper()
	harness.WaitUntil(t, limit, "the log says "+text, func() (string, bool) { return d.Log(), strings.Contains(d.Log(), text) })
}

// TestCloneDoesNotCloseTheOriginalsSession boots a clone of a host while the original is
// partitioned. The clone must exit once it finds the original, whose locks stay intact.
func TestCloneDoesNotCloseTheOriginalsSession(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: harness.LongTTL, Network: true})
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

// TestCloneOfAVoterCompletesNoQuorum boots a clone of a voter, and lets the clone reach only one
// other voter. Those two cannot tell whether the remaining hosts have failed or are merely
// partitioned, so they must not form a quorum until the operator passes --moved.
func TestCloneOfAVoterCompletesNoQuorum(t *testing.T) {
	t.Parallel()
	const originalUUID, cloneUUID = "00000000-0000-4000-8000-00000000000a", "00000000-0000-4000-8000-00000000000B"
	c := harness.PrepareCluster(t, harness.ClusterOptions{Network: true, TTL: ttl})
	survivor, original := c.Hosts[0], c.Hosts[1]
	original.SetMachine(originalUUID)
	for _, d := range c.Hosts {
		d.Start()
	}
	harness.WaitUntil(t, limit, "three voters", func() (string, bool) {
		hosts := survivor.MustRunScript(t, "$BIN hosts $M")
		return hosts, strings.Count(hosts, " leader ")+strings.Count(hosts, " voter ") == 3
	})

	survivor.MustRunScript(t, "echo a >$M/value; echo b >$M/value")
	clone := c.PrepareClone(1, original.SaveDisk())
	clone.SetMachine(cloneUUID)
	c.Network.CutLink(1)
	c.Network.CutLink(2)

	clone.Launch()
	waitForLog(t, clone, "--moved="+strings.ToLower(cloneUUID))
	if clone.IsReady() || survivor.RunScript(t, "$BIN run -n $M/job true", limit).Code == 0 {
		t.Fatalf("the clone has completed a quorum:\n%s", clone.Log())
	}
	clone.Kill()
	if r := clone.MustRefuse("--moved", "yes"); r.Code != 64 || !strings.Contains(r.Out, "this machine's UUID") {
		t.Errorf("--moved yes exits with %d: %s", r.Code, r.Out)
	}
	clone.Launch("--moved", cloneUUID)
	clone.WaitReady(limit)
}

// TestRestoredClusterRetiresTheOldOne restores one host from a snapshot while the old cluster's
// other daemons keep running or are restarted. Those daemons must exit and refuse to start again if
// the restore used --replaces, and must keep working if it did not.
func TestRestoredClusterRetiresTheOldOne(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl})
	restored, old := c.Hosts[0], c.Hosts[1:]
	restored.MustRunScript(t, "$BIN snapshot save --data-dir $T/data $T/backup")
	job := old[0].Shell(t)
	job.MustRun("$BIN run --max-outage 1h $M/long -c 'touch $T/started; sleep 1000' & until [ -e $T/started ]; do sleep 0.02; done")

	t.Log("a drill leaves the old cluster alone")
	restored.Kill()
	restored.MustRunScript(t, "rm -r $T/data && $BIN snapshot restore --data-dir $T/data $T/backup")
	if r := restored.MustRefuse(); r.Code != 65 || !strings.Contains(r.Out, "without --replaces") {
		t.Errorf("a start next to the old cluster exits with %d: %s", r.Code, r.Out)
	}
	restored.Start("--allow-second-cluster")
	harness.WaitUntil(t, limit, "an old host dials the restored one", func() (string, bool) {
		log := old[0].Log() + old[1].Log()
		return log, strings.Contains(log, "no connection: it belongs to cluster")
	})
	old[0].MustRunScript(t, "$BIN run -w 60 $M/job true")

	t.Log("with --replaces, a starting host and a running one both retire")
	old[0].Kill()
	restored.Kill()
	restored.MustRunScript(t, "rm -r $T/data && $BIN snapshot restore --replaces --data-dir $T/data $T/backup")
	restored.Start()
	old[0].Launch()
	for _, d := range old {
		if code := d.WaitExit(limit); code != 65 || !strings.Contains(d.Log(), "replaced by the restored cluster") {
			t.Fatalf("an old host exits with %d:\n%s", code, d.Log())
		}
	}
	job.MustExit(74, "wait $!")

	t.Log("the retirement lasts until a reset")
	restored.Kill()
	if r := old[1].MustRefuse(); r.Code != 65 || !strings.Contains(r.Out, "replaced by the restored cluster") {
		t.Errorf("the next start exits with %d: %s", r.Code, r.Out)
	}
	restored.Start()
	old[1].Start("--reset")
}

// TestRetirementStopsCommandsThatSurviveOutages retires a host at awkward moments. Its
// --max-outage command must always be terminated, because the restored cluster knows nothing about
// the command's lock.
func TestRetirementStopsCommandsThatSurviveOutages(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name        string
		args        []string
		isRestarted bool // otherwise the host is retired while it drains
	}{
		{"during a drain", []string{"--drain", "1h"}, false},
		{"at the start of a linearizable host", []string{"--linearizable"}, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := harness.StartCluster(t, harness.ClusterOptions{TTL: harness.LongTTL, Args: func(int, string) []string { return test.args }})
			restored, old := c.Hosts[0], c.Hosts[1]
			restored.MustRunScript(t, "$BIN snapshot save --data-dir $T/data $T/backup")
			job := old.Shell(t)
			// Without a quorum, this ordinary holder keeps a drain going until the lease expires.
			job.MustRun("$BIN run $M/other -c 'touch $T/other; sleep 1000' & until [ -e $T/other ]; do sleep 0.02; done")
			job.MustRun("$BIN run --max-outage 1h $M/long -c 'touch $T/started; sleep 1000' & until [ -e $T/started ]; do sleep 0.02; done")

			if test.isRestarted {
				old.Kill()
			} else {
				old.Terminate()
				waitForLog(t, old, "shutting down")
			}
			c.Hosts[2].Kill()
			restored.Kill()
			restored.MustRunScript(t, "rm -r $T/data && $BIN snapshot restore --replaces --data-dir $T/data $T/backup")
			restored.Launch() // it waits for the leases of a host that is still running
			if test.isRestarted {
				restored.WaitReady(limit)
				old.Launch()
			}

			old.WaitExit(limit)
			job.MustExit(74, "wait $!")
			if strings.Contains(old.Log(), "the session was not renewed in time") {
				t.Errorf("the host waited for its lease to expire before it stopped the command:\n%s", old.Log())
			}
		})
	}
}

// TestHostStopsWhenTheClusterHasLostItsChanges restores one of three voters from an old disk image,
// so that it loses recent changes. A second voter never received those changes. These two form a
// quorum while the old leader, which has the changes, is partitioned or down. The old leader must
// stop when it returns.
//
// The old leader's log ends in an earlier term than the other two logs, so it cannot win an
// election. If it could, either side might be the one that stops.
// TestNoSplitOutlastsARolledBackDisk covers that case.
func TestHostStopsWhenTheClusterHasLostItsChanges(t *testing.T) {
	t.Parallel()
	for _, absence := range []string{"partitioned", "killed"} {
		t.Run(absence, func(t *testing.T) { loseChanges(t, absence) })
	}
}

func loseChanges(t *testing.T, absence string) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Network: true, Args: func(int, string) []string { return []string{"--drain", "1s"} }})
	first := c.Leader()
	leader, restored, absent := c.Hosts[first], c.Hosts[c.OtherHosts(first)[0]], c.Hosts[c.OtherHosts(first)[1]]

	restored.MustRunScript(t, "echo old >$M/value")
	image := restored.SaveDisk()
	absent.MustRunScript(t, "sync $M")
	absent.Kill()
	holder := actor.Start(t, leader.LockMount)
	holder.MustReturn("ok", "open f rdwr,creat job", "write f new", "fsync f")
	holder.Listen("f")
	job := leader.Shell(t)
	job.MustRun("$BIN run --max-outage 1h $M/long -c 'touch $T/started; sleep 1000' & until [ -e $T/started ]; do sleep 0.02; done")

	if absence != "partitioned" {
		holder.MustReturn("ok", "close f")
		leader.Kill()
	}
	restored.Kill()
	restored.RestoreDisk(image)

	c.Network.CutLink(first)
	restored.Launch()
	absent.Launch()
	restored.WaitReady(limit)
	absent.WaitReady(limit)
	c.Network.RestoreLink(first)
	if absence != "partitioned" {
		leader.Launch()
	}

	if code := leader.WaitExit(limit); code != 74 || !strings.Contains(leader.Log(), "restored from an older disk") {
		t.Fatalf("the host with the other history exits with %d:\n%s", code, leader.Log())
	}
	if absence == "partitioned" && holder.Call("pread f 0 3") == `"new"` {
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
	rescue.Start("--allow-second-cluster")
	rescue.MustRunScript(t, "grep -x new $M/job")

	t.Log("it joins again as a new host")
	restored.MustRunScript(t, "$BIN leave --force --mount $M "+harness.HostName(first))
	leader.Start("--reset", "--name", "again", "--join", c.Network.Address(c.OtherHosts(first)[0]))
	leader.MustRunScript(t, "sync $M && test ! -s $M/job")
}
