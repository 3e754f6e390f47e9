package upgrade

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

var upgradeFirst = "upgrade to " + released.Last.Name + " first"

// holdLock locks a file on a host. The returned function checks that the lock is still held.
func holdLock(t *testing.T, d *harness.Daemon) (mustHold func()) {
	holder := d.Shell(t)
	token := holder.MustRun("exec 9<>$M/x && $BIN token 9")
	return func() {
		t.Helper()
		if got := holder.MustRun("$BIN value 9 --set held && $BIN token 9"); got != token {
			t.Fatalf("the token is %q, and was %q", got, token)
		}
	}
}

func mustRefuseStart(t *testing.T, d *harness.Daemon, want string) {
	t.Helper()
	if r := d.MustRefuse(); r.Code != 65 || !strings.Contains(r.Out, want) {
		t.Errorf("the daemon exits with %d, want 65 and %q:\n%s", r.Code, want, r.Out)
	}
}

// mustRefuseReload reloads a daemon into the given binary, and expects the old daemon to stay.
func mustRefuseReload(t *testing.T, d *harness.Daemon, program, want string) {
	t.Helper()
	logged := len(d.Log())
	d.SetProgram(program)
	before, _ := d.LaunchTakeOver()
	if code := d.WaitExit(exitTime); code != 65 || !strings.Contains(d.Log()[logged:], want) {
		t.Errorf("the new daemon exits with %d, want 65 and %q:\n%s", code, want, d.Log()[logged:])
	}
	d.SwitchTo(before)
}

// TestUpgradeFromTooOldAVersionGoesThroughTheLastRelease tries every shortcut from 0.12 to this
// version, and then takes the way that the refusals name. One lock is held throughout.
func TestUpgradeFromTooOldAVersionGoesThroughTheLastRelease(t *testing.T) {
	t.Parallel()
	tooOld, last := released.TooOld.BuildProgram(t), released.Last.BuildProgram(t)
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 4, Voters: 3, SharesSecret: true}) // or a new host would refuse old ones
	a, b, third, fourth := c.Hosts[0], c.Hosts[1], c.Hosts[2], c.Hosts[3]
	for _, d := range c.Hosts[:3] {
		d.SetProgram(tooOld)
	}
	startTogether(c, c.Hosts[:3])
	mustHold := holdLock(t, a)

	t.Log("a reload from the old version")
	mustRefuseReload(t, a, "", upgradeFirst)
	mustHold()

	t.Log("a new host")
	mustRefuseStart(t, fourth, upgradeFirst)
	if host := a.HostStatus("d"); len(host) > 0 {
		t.Errorf("the refused host has become a member: %v", host)
	}
	mustHold()

	t.Log("a member that restarts")
	stop(t, b)
	b.SetProgram("")
	mustRefuseStart(t, b, "a (0.12.0), c (0.12.0); "+upgradeFirst)
	b.SetProgram(last)
	b.Start()
	mustHold()

	t.Log("a reload from the last release, while one host is left behind")
	a.SetProgram(last)
	a.TakeOver()
	mustRefuseReload(t, a, "", ": c (0.12.0); "+upgradeFirst)
	mustHold()

	t.Log("the same while that host is stopped")
	stop(t, third)
	mustRefuseReload(t, a, "", ": c (0.12.0); "+upgradeFirst)
	third.SetProgram(last)
	third.Start()

	t.Log("a reload from the last release, before the format level is raised")
	a.MustRunScript(t, "flock $M/barrier true") // the host has seen the others' versions
	mustRefuseReload(t, a, "", "needs level 6; run lockfs upgrade --now")
	mustHold()

	t.Log("a member that restarts waits for that level")
	stop(t, b)
	b.SetProgram("")
	b.Launch()
	harness.WaitUntil(t, exitTime, "the advice", func() (string, bool) {
		return b.Log(), strings.Contains(b.Log(), "needs level 6; run lockfs upgrade --now on a host that still runs")
	})
	if b.IsReady() {
		t.Fatalf("the daemon serves its mounts at format level %s", a.Status()["format-level"])
	}
	a.MustRunScript(t, "$BIN upgrade --now --mount $M")
	b.WaitReady(exitTime)
	mustHold()

	for _, d := range c.Hosts[:3] {
		d.MustRunScript(t, "flock $M/barrier true") // the host has seen the new level
		d.SetProgram("")
		d.TakeOver()
		mustHold()
	}

	t.Log("the old version can neither come back nor take over")
	mustRefuseReload(t, a, tooOld, "and the cluster has level 6")
	stop(t, third)
	third.SetProgram(tooOld)
	if r := third.MustRefuse(); !strings.Contains(r.Out, "is of format 6") {
		t.Errorf("the old version does not name the data directory's format: %s", r.Out)
	}
	fourth.Start()
	mustHold()
}

// TestLeaderKeepsTheLevelWhileAnOlderVersionRuns restarts the only voter with this version, which
// therefore leads. The other host must keep its lock, and its chance of a downgrade.
func TestLeaderKeepsTheLevelWhileAnOlderVersionRuns(t *testing.T) {
	t.Parallel()
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: harness.LongTTL})
	startRelease(t, c, released.TooOld)
	voter, other := c.Hosts[0], c.Hosts[1]
	mustHold := holdLock(t, other)

	stop(t, voter)
	voter.SetProgram("")
	mustRefuseStart(t, voter, upgradeFirst)
	last := released.Last.BuildProgram(t)
	voter.SetProgram(last)
	voter.Start()
	mustHold()
	other.SetProgram(last)
	other.TakeOver()

	t.Log("the other host does not respond, but still has its session")
	stop(t, voter)
	other.Pause(t)
	voter.SetProgram("")
	voter.Launch()
	harness.WaitUntil(t, exitTime, "the advice", func() (string, bool) {
		return voter.Log(), strings.Contains(voter.Log(), "run lockfs upgrade --now")
	})
	other.Continue()
	other.MustRunScript(t, "flock $M/barrier true")
	mustHold()
	waitForLevel(t, other, released.TooOld.Level)

	other.MustRunScript(t, "$BIN upgrade --now --mount $M")
	voter.WaitReady(exitTime)
	mustHold()
}

// TestStoppedClusterOfTooOldAVersionStarts leaves one host behind, which the others still list with
// its old version.
func TestStoppedClusterOfTooOldAVersionStarts(t *testing.T) {
	t.Parallel()
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 3, TTL: 3 * time.Second})
	startRelease(t, c, released.TooOld)
	c.Hosts[0].MustRunScript(t, "echo kept >$M/value")
	for _, d := range c.Hosts {
		d.Kill()
	}

	upgraded, leftBehind := c.Hosts[:2], c.Hosts[2]
	for _, d := range upgraded {
		d.SetProgram("")
	}
	startTogether(c, upgraded)
	upgraded[1].MustRunScript(t, "flock $M/value grep -x kept $M/value")
	upgraded[1].TakeOver()
	// The old daemon stops at the leader's refusal, or at the log entry that raised the format level,
	// whichever reaches it first.
	r := leftBehind.MustRefuse()
	hasReason := strings.Contains(r.Out, upgradeFirst) || strings.Contains(r.Out, "the cluster has format level 6")
	if r.Code != 65 || !hasReason {
		t.Errorf("the old daemon exits with %d, want 65 and the reason:\n%s", r.Code, r.Out)
	}
	leftBehind.SetProgram("")
	leftBehind.Start()
	leftBehind.MustRunScript(t, "flock $M/value grep -x kept $M/value")
}
