// Package upgrade tests clusters that mix a released version of lockfs with the current one, and
// checks that the current version can open data that releases wrote.
package upgrade

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

func TestMain(m *testing.M) { harness.Main(m, map[string]harness.Program{"actor": actor.Program}) }

// exitTime is how long a test waits for a daemon to exit. It assumes that no process holds a lock,
// since the daemon would wait for that lock to be released.
const exitTime = time.Minute

// restart stops a host and restarts it with the given binary. An empty path means the current
// version.
func restart(t *testing.T, d *harness.Daemon, program string) {
	t.Helper()
	stop(t, d)
	d.SetProgram(program)
	d.Start()
}

func stop(t *testing.T, d *harness.Daemon) {
	t.Helper()
	d.Terminate()
	if code := d.WaitExit(exitTime); code != 0 {
		t.Fatalf("a daemon exits with %d:\n%s", code, d.Log())
	}
}

// startRelease starts all hosts of a new cluster with a released version.
func startRelease(t *testing.T, c *harness.Cluster, v released.Version) {
	t.Helper()
	program := v.BuildProgram(t)
	for _, d := range c.Hosts {
		d.SetProgram(program)
	}
	startTogether(c, c.Hosts)
}

// startTogether starts hosts that need each other for a quorum.
func startTogether(c *harness.Cluster, hosts []*harness.Daemon) {
	for _, d := range hosts {
		d.Launch()
	}
	for _, d := range hosts {
		d.WaitReady(exitTime)
	}
	c.WaitForMembers()
}

// TestHostsChangeVersionOneByOne checks that a cluster keeps working during a rolling upgrade. It
// starts three hosts on a released version, and upgrades each in turn while another host holds a
// lock.
func TestHostsChangeVersionOneByOne(t *testing.T) {
	t.Parallel()
	v := released.Last
	old := v.BuildProgram(t)
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 5, Voters: 3, SharesSecret: true}) // or new hosts would refuse old ones
	for _, d := range c.Hosts[:3] {
		d.SetProgram(old)
	}
	startTogether(c, c.Hosts[:3])
	a, b, third, fourth, fifth := c.Hosts[0], c.Hosts[1], c.Hosts[2], c.Hosts[3], c.Hosts[4]

	a.MustRunScript(t, "touch $M/x $M/y; echo 0 >$M/count")
	count := 0
	// works checks that the given host cannot take the named lock, which another host holds, and
	// that it can read and increment the latest counter value.
	works := func(d *harness.Daemon, locked string) {
		t.Helper()
		got := d.MustRunScript(t, "! flock -n $M/"+locked+" true; flock $M/count cat $M/count; echo $(($(cat $M/count) + 1)) >$M/count")
		if want := fmt.Sprintln(count); got != want {
			t.Fatalf("the output is %q, want %q", got, want)
		}
		count++
	}

	want := fmt.Sprintf("format level %d, the newest that its hosts read", v.Level)
	if out := a.MustRunScript(t, "$BIN upgrade --mount $M"); !strings.Contains(out, want) {
		t.Errorf("lockfs upgrade prints %q, want %q", out, want)
	}

	t.Log("a host of the present version joins, and two are replaced")
	holder := third.Shell(t)
	holder.MustRun("exec 9<>$M/x")
	fourth.Start()
	works(fourth, "x")
	for _, d := range []*harness.Daemon{a, b} {
		restart(t, d, "")
		works(d, "x")
	}
	other := a.Shell(t)
	other.MustRun("exec 9<>$M/y")
	holder.MustRun("exec 9>&-")
	holder.Kill()
	restart(t, third, "")
	works(third, "y")

	t.Log("one goes back, and a host of the released version joins")
	restart(t, b, old)
	works(b, "y")
	fifth.SetProgram(old)
	fifth.Start()
	works(fifth, "y")
	compareStates(t, a, fifth)
	if v.Level == state.NewestLevel {
		return
	}

	t.Log("the format level waits for them")
	upgrade := a.RunScript(t, "$BIN upgrade --now --mount $M", 0)
	if upgrade.Code != 65 || !strings.Contains(upgrade.Out, "an older version of lockfs runs on b, e: install a newer one there") {
		t.Errorf("exit code %d: %s", upgrade.Code, upgrade.Out)
	}
	restart(t, b, "")
	restart(t, fifth, "")
	if out := b.MustRunScript(t, "$BIN upgrade --now --mount $M"); !strings.Contains(out, fmt.Sprint("The cluster has format level ", state.NewestLevel)) {
		t.Errorf("lockfs upgrade does not report the new format level: %s", out)
	}
	third.Kill() // it may or may not have applied the new level yet
	third.Start()
	for _, d := range c.Hosts {
		waitForLevel(t, d, state.NewestLevel)
		works(d, "y")
	}

	t.Log("the released version is refused")
	stop(t, b)
	before := hashDirectory(t, filepath.Join(b.Dir, "data"))
	b.SetProgram(old)
	if r := b.MustRefuse(); !strings.Contains(r.Out, fmt.Sprintf("is of format %d and this program ", state.NewestLevel)) {
		t.Errorf("the old version does not name the data directory's format: %s", r.Out)
	}
	if hashDirectory(t, filepath.Join(b.Dir, "data")) != before {
		t.Error("the refused program has changed the data directory")
	}
	r := b.MustRefuse("--name", "f", "--data-dir", filepath.Join(b.Dir, "new"))
	if !strings.Contains(r.Out, fmt.Sprintf("reads format level %d only", v.Level)) {
		t.Errorf("the old version does not say why it cannot join: %s", r.Out)
	}
}

// waitForLevel waits until a host's status shows the given format level.
func waitForLevel(t *testing.T, d *harness.Daemon, want uint32) {
	t.Helper()
	harness.WaitUntil(t, exitTime, fmt.Sprint("format level ", want), func() (string, bool) {
		level := d.Status()["format-level"]
		return level, level == fmt.Sprint(want)
	})
}

// compareStates waits until two hosts are at the same log index, and checks that their state
// digests match.
func compareStates(t *testing.T, a, b *harness.Daemon) {
	t.Helper()
	harness.WaitUntil(t, exitTime, "the digests of both versions at one index", func() (string, bool) {
		first, second := a.Digest(), b.Digest()
		if first["index"] != second["index"] {
			return fmt.Sprint(first, second), false
		}
		if first["digest"] != second["digest"] {
			t.Fatalf("the states of the two versions differ: %v, %v", first, second)
		}
		return "", true
	})
}

// hashDirectory returns a hash of the names and contents of all files below a directory.
func hashDirectory(t *testing.T, dir string) string {
	t.Helper()
	sum := sha256.New()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		b, err := os.ReadFile(path)
		fmt.Fprintf(sum, "%s %d\n%s", path, len(b), b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%x", sum.Sum(nil))
}
