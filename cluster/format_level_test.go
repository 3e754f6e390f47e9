package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// createOldCluster prepares the data directory so that the host creates a cluster at the first
// format level, as an older version would.
func (h *gossiper) createOldCluster() *gossiper {
	h.all.t.Helper()
	dir, err := storage.Lock(h.config.Dir, storage.LockOptions{})
	must(h.all.t, err)
	id := storage.NewIdentity(h.config.Name)
	id.Cluster = storage.NewID()
	must(h.all.t, dir.Create(id))
	dir.Release()
	return h
}

// hasLevel waits until the host has applied the given format level, and checks that its data
// directory records it.
func (h *gossiper) hasLevel(level uint32) {
	h.all.t.Helper()
	fixture.Eventually(h.all.t, "the format level", func() bool { return h.replica.view().Level() == level })
	if format := h.Identity().Format; format != level {
		h.all.t.Errorf("%s has level %d and a data directory of format %d", h.Name(), level, format)
	}
}

func TestNewClusterHasNewestLevel(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a").start().ready()
	a.hasLevel(state.NewestLevel)
	b := g.host("b", a).start().ready()
	b.hasLevel(state.NewestLevel)
	c := g.host("c")
	c.config.Join = []string{"127.0.11.99:7421"}
	c.start()
	if format := c.Identity().Format; format != state.FirstLevel {
		t.Errorf("a host that waits to join a cluster has a data directory of format %d", format)
	}
	must(t, storage.RequestInit(c.config.Dir, storage.InitOptions{AllowSecondCluster: true}))
	c.ready().hasLevel(state.NewestLevel)
}

// A host must be able to restart after an upgrade of the format level. Its data directory already
// records the new level, but its last snapshot may predate the upgrade. The state then has the old
// level until the host has replayed the log. A crash in the middle of an upgrade causes the same
// mismatch.
func TestHostStartsAgainWhileLevelRises(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a").createOldCluster().start().ready()
		a.hasLevel(state.FirstLevel)
		must(t, a.Upgrade(testContext(t)))
		a.hasLevel(state.NewestLevel)
		a.crash()
		a.start().ready().hasLevel(state.NewestLevel)
		must(t, a.Snapshot())
		a.stop()
		a.start().ready().hasLevel(state.NewestLevel)
	})
}

func TestLevelWaitsForEveryMember(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a").createOldCluster().start().ready()
		b := g.host("b", a).start().ready()
		c := g.host("c", a).start().ready()
		a.are("a:voter b:voter c:voter")

		b.stop()
		if err := c.Upgrade(testContext(t)); err == nil || !strings.Contains(err.Error(), "no answer from b: start") {
			t.Errorf("Upgrade while b is down = %v, want an error that names b", err)
		}
		fixture.Eventually(t, "gossip tells that b has stopped", func() bool {
			return strings.Contains(c.FormatLevel().Obstacle, "no answer from b")
		})
		for _, h := range []*gossiper{a, c} {
			h.hasLevel(state.FirstLevel)
		}

		b.start().ready()
		if f := a.QueryFormatLevel(testContext(t)); f.Obstacle != "" || f.Next != state.NewestLevel || f.Wait < 3000 || len(f.Hosts) != 3 {
			t.Errorf("QueryFormatLevel = %+v, want 3 hosts, no obstacle, and the newest level in about an hour", f)
		}

		must(t, b.Upgrade(testContext(t)))
		if level := b.replica.view().Level(); level != state.NewestLevel {
			t.Errorf("level %d after the upgrade", level)
		}
		for _, h := range []*gossiper{a, b, c} {
			h.hasLevel(state.NewestLevel)
		}
		must(t, c.Upgrade(testContext(t)))
	})
}

func TestLeaderRaisesLevelByItself(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a, b := g.host("a").createOldCluster(), (*gossiper)(nil)
		a.config.levelRaiseDelay = 500 * time.Millisecond
		a.start().ready()
		b = g.host("b", a)
		b.config.levelRaiseDelay = a.config.levelRaiseDelay
		b.start().ready()
		a.hasLevel(state.NewestLevel)
		b.hasLevel(state.NewestLevel)
	})
}

// A host that joins late learns the level from the leader's snapshot, and must record it before it
// installs the snapshot.
func TestLeadersSnapshotCarriesFormatLevel(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a")
		a.config.limits = storage.DefaultLimits
		a.config.limits.TrailingEntries = 1
		a.start().ready().openSession()
		must(t, a.Snapshot())
		a.stop()
		a.start().ready() // restart to drop compacted entries from the cache
		b := g.host("b", a).start().ready()
		b.hasLevel(state.NewestLevel)
		if b.Status().Snapshots == 0 {
			t.Error("no snapshot was sent")
		}
	})
}

func TestOlderProgramRefusesDirectory(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a").start().ready()
	a.stop()
	putValue(t, a.config.Dir, "identity", "identity", storage.Identity{Format: state.NewestLevel + 1, Cluster: "x", Host: "y", Founded: true})
	before, err := os.ReadFile(filepath.Join(a.config.Dir, storeName))
	must(t, err)
	if err := a.tryStart(); err == nil || errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "run the version of lockfs") {
		t.Errorf("start = %v, want an error that asks for another version and is not ErrDamaged", err)
	}
	if after, err := os.ReadFile(filepath.Join(a.config.Dir, storeName)); err != nil || string(after) != string(before) {
		t.Errorf("lockfs.db changed although the start was refused (read error: %v)", err)
	}
}

func TestStoppedClusterGetsTheServedLevelWithoutOneMember(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a").createOldCluster().start().ready()
		b := g.host("b", a).start().ready()
		c := g.host("c", a).start().ready()
		a.are("a:voter b:voter c:voter")
		for _, h := range []*gossiper{a, b, c} {
			h.crash()
		}

		a.start()
		b.start()
		results := make(chan error)
		for _, h := range []*gossiper{a.ready(), b.ready()} {
			go func() { results <- h.AwaitServedLevel(testContext(t)) }()
		}
		must(t, errors.Join(<-results, <-results))
		c.start().ready()
		for _, h := range []*gossiper{a, b, c} {
			h.hasLevel(state.OldestServedLevel)
		}
	})
}

func TestOldVersionsHaveStoppedOnlyIfMostVotersRespond(t *testing.T) {
	current := func(name string) HostProgram { return HostProgram{Host: name, Version: "0.99.0", Reads: 6} }
	silent := func(name string) HostProgram { return HostProgram{Host: name, Version: "0.1.0"} }
	previous := func(name string) HostProgram { return HostProgram{Host: name, Version: OldestVersion + ".0", Reads: 6} }
	mayHoldLocks := func(name string) bool { return name == "holder" }
	for name, test := range map[string]struct {
		hosts []HostProgram
		want  bool
	}{
		"a voter and a nonvoter are down": {[]HostProgram{current("a"), current("b"), silent("c"), silent("d")}, true},
		"a silent host has a session":     {[]HostProgram{current("a"), current("b"), current("c"), silent("holder")}, false},
		"most voters are silent":          {[]HostProgram{current("a"), silent("b"), silent("c"), current("d")}, false},
		"a voter is older":                {[]HostProgram{current("a"), current("b"), previous("c"), current("d")}, false},
		"a nonvoter is older":             {[]HostProgram{current("a"), current("b"), current("c"), previous("d")}, false},
	} {
		if err := checkOldVersionsHaveStopped(test.hosts, []string{"a", "b", "c"}, mayHoldLocks); (err == nil) != test.want {
			t.Errorf("%s: the check returned %v, want success: %t", name, err, test.want)
		}
	}
}
