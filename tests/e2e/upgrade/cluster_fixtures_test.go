package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// prepareFixtureCluster prepares three hosts. Data directories record addresses, and these are the
// same in every run because the hosts have a network of their own.
func prepareFixtureCluster(t *testing.T) *harness.Cluster {
	return harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 3, Network: true, Views: []string{"posix", "lock"}, TTL: 3 * time.Second})
}

// beforeRaftSnapshot is a script that creates files, and then writes enough to make every host take
// a Raft snapshot. Zeros take no room in a fixture.
const beforeRaftSnapshot = `set -e
cd $P
mkdir dir
echo before >text; echo stale >replaced; echo doomed >removed; echo moving >dir/old
touch -d @1700000000.123456789 empty
setfattr -n user.note -v kept text
echo paid >$M/dir/key@ex,create,key
for i in $(seq 80); do dd if=/dev/zero of=$M/filler bs=256K count=1 status=none; done
rm filler`

// afterRaftSnapshot is a script whose changes are only in the log.
const afterRaftSnapshot = `set -e
cd $P
echo after >replaced; echo new >dir/added
echo shipped >$M/dir/later-key@ex,create,key
rm removed; mv dir/old dir/new; chmod 640 text`

// writeClusterFixture writes the fixture of three voters. The third is stopped cleanly and misses
// the last changes. The others are killed while a process holds locks.
func writeClusterFixture(t *testing.T, v released.Version) {
	c := prepareFixtureCluster(t)
	startRelease(t, c, v)
	a, b, third := c.Hosts[0], c.Hosts[1], c.Hosts[2]

	a.MustRunScript(t, beforeRaftSnapshot)
	for _, d := range c.Hosts {
		d.MustRunScript(t, `until ls $T/data/snapshots | grep -qv tmp; do sleep 0.1; done`)
	}
	stop(t, third)
	a.MustRunScript(t, afterRaftSnapshot)
	saveFixture(t, v, "cluster-listing", a.MustRunScript(t, showTree))

	holder := a.Shell(t)
	holder.MustRun("exec 8<$M/text@pr")
	a.Kill()
	b.Kill()
	holder.Kill()
	for i, d := range c.Hosts {
		saveFixture(t, v, "cluster-"+harness.HostName(i), packDirectory(t, filepath.Join(d.Dir, "data")))
	}
}

// TestClusterFixturesOpen starts this version on all hosts of a cluster that a release has left.
// Every host must show the same tree, also after the format level has been raised. The first start
// is without the third host, which might never return.
func TestClusterFixturesOpen(t *testing.T) {
	if *write {
		t.Run("write", func(t *testing.T) { writeClusterFixture(t, released.Last) })
	}
	t.Parallel()
	testedLevels := map[uint32]bool{}
	for _, v := range released.All {
		if _, err := os.Stat(fixturePath(v, "cluster-listing")); err == nil {
			testedLevels[v.Level] = true
			t.Run(v.Name, func(t *testing.T) { t.Parallel(); openClusterFixture(t, v) })
		}
	}
	if len(testedLevels) != int(released.Last.Level) {
		t.Errorf("there are clusters of the format levels %v, want one of each released level", testedLevels)
	}
}

func openClusterFixture(t *testing.T, v released.Version) {
	c := prepareFixtureCluster(t)
	for i, d := range c.Hosts {
		unpackDataDirectory(t, d, readFixture(t, v, "cluster-"+harness.HostName(i)))
		snapshots, err := os.ReadDir(filepath.Join(d.Dir, "data/snapshots"))
		fixture.Must(t, err)
		if len(snapshots) == 0 {
			t.Fatal("the fixture has no Raft snapshot")
		}
	}

	startAndCheck := func(hosts []*harness.Daemon, level uint32) {
		t.Helper()
		startTogether(c, hosts)
		for _, d := range hosts {
			d.MustRunScript(t, "flock $M/text true")
			checkTree(t, d, readFixture(t, v, "cluster-listing"))
			if got := d.Status()["format-level"]; got != fmt.Sprint(level) {
				t.Errorf("the format level is %s, want %d", got, level)
			}
			compareStates(t, c.Hosts[0], d)
		}
	}
	level := max(v.Level, state.OldestServedLevel)
	startAndCheck(c.Hosts[:2], level)
	startAndCheck(c.Hosts[2:], level)

	c.Hosts[0].MustRunScript(t, "$BIN upgrade --now --mount $M")
	for _, d := range c.Hosts {
		d.Kill()
	}
	startAndCheck(c.Hosts, state.NewestLevel)
}
