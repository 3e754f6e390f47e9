package cluster

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

func TestHostsJoinInAnyOrder(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a")
	b, c := g.host("b", a).start(), g.host("c", a, a).start()
	if id := b.Identity(); id.Cluster != "" {
		t.Fatal("a host that was to join founded a cluster")
	}
	b.stop()
	b.start()
	a.start().ready()
	b.ready()
	c.ready()
	for _, h := range g.hosts {
		h.are("a:voter b:voter c:voter")
		if h.Identity().Cluster != a.Identity().Cluster {
			t.Errorf("host %s is in a different cluster", h.config.Name)
		}
	}
	for _, h := range []*gossiper{b, a, c} { // restart hosts both with and without --join
		h.stop()
		h.start().ready()
		h.are("a:voter b:voter c:voter")
	}
}

// threeWaiting starts hosts a, b and c, and waits until they have found each other by gossip. They
// do not form a cluster, because a host with a Join list never creates one on its own.
func threeWaiting(t *testing.T) (all []*gossiper) {
	g := newGossipers(t)
	for _, name := range []string{"a", "b", "c"} {
		all = append(all, g.host(name))
	}
	for _, h := range all {
		for _, o := range all {
			h.config.Join = append(h.config.Join, o.config.Gossip)
		}
		h.start()
	}
	for _, h := range all {
		fixture.Eventually(t, "gossip", func() bool { return len(h.roster.otherHosts()) == 2 })
	}
	return all
}

func TestSameConfigurationEverywhereAndInit(t *testing.T) {
	all := threeWaiting(t)
	b := all[1]
	must(t, storage.RequestInit(b.config.Dir, storage.InitOptions{}))
	for _, h := range all {
		h.ready()
	}
	for _, h := range all {
		h.are("a:voter b:voter c:voter")
		if h.Identity().Cluster != b.Identity().Cluster {
			t.Errorf("host %s is in a different cluster", h.config.Name)
		}
	}
	if !b.Identity().Founded || b.Identity().Joined {
		t.Errorf("b's identity = %+v, want Founded and not Joined", b.Identity())
	}
}

// If all hosts are told to create a cluster at the same time, exactly one must do so, and the
// others must join it.
func TestInitEverywhere(t *testing.T) {
	all := threeWaiting(t)
	answers := make(chan error, len(all))
	for _, h := range all {
		dir := h.config.Dir
		go func() { answers <- storage.RequestInit(dir, storage.InitOptions{}) }()
	}
	founded := 0
	for range all {
		if err := <-answers; err == nil {
			founded++
		} else {
			t.Log(err)
		}
	}
	if founded != 1 {
		t.Fatal("hosts that founded a cluster: ", founded)
	}
	for _, h := range all {
		h.ready()
		h.are("a:voter b:voter c:voter")
	}
}

func TestInitWhereThereIsAClusterAlready(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a").start()
	a.ready()
	taken := g.host("a", a).start() // waits, since its name is taken
	fixture.Eventually(t, "it knows of the cluster", func() bool {
		return slices.ContainsFunc(taken.roster.otherHosts(), func(m gossip.HostDescription) bool { return m.Cluster != "" })
	})
	if err := storage.RequestInit(taken.config.Dir, storage.InitOptions{}); err == nil || !strings.Contains(err.Error(), "a cluster already exists") {
		t.Errorf("RequestInit = %v, want an error that a cluster already exists", err)
	}
	if id := taken.Identity(); id.Cluster != "" {
		t.Errorf("identity = %+v, want no cluster", id)
	}
}

// A host's own name often resolves even while DNS is down.
func TestInitRefusesIfTheOtherHostsDoNotResolve(t *testing.T) {
	a := newGossipers(t).host("a")
	a.config.Join = []string{a.config.Gossip, "b.test:7421"}
	a.config.resolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("the DNS server is down")
	}}
	a.start()
	if err := storage.RequestInit(a.config.Dir, storage.InitOptions{}); err == nil || !strings.Contains(err.Error(), "cannot be resolved") {
		t.Errorf("RequestInit = %v, want an error that a name cannot be resolved", err)
	}
}

func TestInitBeforeTheOtherHostsHaveNames(t *testing.T) {
	a := newGossipers(t).host("a")
	a.config.Join = []string{a.config.Gossip, "malformed..name:7421"} // is not found, without a DNS query
	a.start()
	if err := storage.RequestInit(a.config.Dir, storage.InitOptions{}); err == nil || !strings.Contains(err.Error(), "cannot be resolved") {
		t.Errorf("RequestInit = %v, want an error that a name cannot be resolved", err)
	}
	must(t, storage.RequestInit(a.config.Dir, storage.InitOptions{AllowSecondCluster: true}))
	a.ready()
}

func TestInitBlamesDNSIfOnlyTheClusterCanFindThisHost(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a")
	a.config.Join = []string{"malformed..name:7421"}
	a.start()
	b := g.host("b", a).start()
	must(t, storage.RequestInit(b.config.Dir, storage.InitOptions{}))

	var err error
	fixture.Eventually(t, "a hears of the cluster", func() bool {
		err = storage.RequestInit(a.config.Dir, storage.InitOptions{})
		return err != nil && strings.Contains(err.Error(), "a cluster already exists")
	})
	if !strings.Contains(err.Error(), "cannot be resolved") {
		t.Errorf("RequestInit = %v, want an error that a name cannot be resolved", err)
	}
}

func TestInitWithoutWaitingDaemon(t *testing.T) {
	dir := t.TempDir()
	if err := storage.RequestInit(dir, storage.InitOptions{}); err == nil || !strings.Contains(err.Error(), "no daemon has used this directory") {
		t.Errorf("RequestInit = %v, want an error that no daemon has used the directory", err)
	}
	g := newGossipers(t)
	a := g.host("a").start()
	dir = a.config.Dir
	a.stop()
	if err := storage.RequestInit(dir, storage.InitOptions{}); err == nil || !strings.Contains(err.Error(), "no daemon is running") {
		t.Errorf("RequestInit = %v, want an error that no daemon is running", err)
	}
	if _, err := os.Stat(filepath.Join(dir, "init")); err == nil {
		t.Error("a request is left")
	}
}

func TestTwoClustersNeverMerge(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a").start()
		x := g.host("a", a)
		x.config.Join = nil
		x.start().ready()
		a.ready()
		x.stop()
		// x already has a cluster, so being told to join another has no effect.
		x.config.Join = []string{a.config.Gossip}
		x.start().ready()
		// w's name is taken in both clusters. It sees both, but must not introduce them to each other.
		w := g.host("a", a, x).start()
		fixture.Eventually(t, "w hears of both", func() bool { return len(w.roster.otherHosts()) == 2 })
		b := g.host("b", a).start().ready()
		a.are("a:voter b:voter")
		x.are("a:voter")
		for _, h := range []*gossiper{a, b} {
			for _, m := range h.roster.otherHosts() {
				if m.Cluster == x.Identity().Cluster {
					t.Errorf("%s gossips with %v", h.config.Name, m)
				}
			}
		}
		if id := w.Identity(); id.Cluster != "" {
			t.Error("w joined one of them")
		}
		_, err := b.roster.port.Connect(context.Background(), x.roster.book.Own)
		if err == nil || !strings.Contains(err.Error(), "two clusters never merge") {
			t.Errorf("Connect to the other cluster = %v, want an error that two clusters never merge", err)
		}
	})
}

func TestAddressesChange(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a, b, c := g.three()

		// One host moves while the others are running.
		b.stop()
		g.move(b)
		b.start().ready()
		for _, h := range g.hosts {
			fixture.Eventually(t, "the new address", func() bool {
				s, is := h.replica.view().Host(b.id())
				return is && s.Address == b.roster.book.Own
			})
		}

		// All hosts move while they are down. b and c find a through its new address in Join.
		for _, h := range []*gossiper{c, b, a} {
			h.stop()
		}
		g.move(a)
		g.move(b)
		g.move(c)
		a.start()
		b.config.Join, c.config.Join = []string{a.config.Gossip}, []string{a.config.Gossip}
		b.start()
		c.start()
		for _, h := range g.hosts {
			h.ready()
			h.are("a:voter b:voter c:voter")
		}
		for _, h := range g.hosts {
			fixture.Eventually(t, "the new addresses", func() bool {
				for _, o := range g.hosts {
					if s, is := h.replica.view().Host(o.id()); !is || s.Address != o.roster.book.Own {
						return false
					}
				}
				return true
			})
		}
	})
}

// A copy of a running host's data directory is started at another address. It must be refused,
// whether or not the original is the leader, and the original must stay a member.
func TestACopyIsRefused(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a, b, _ := g.three()
		b.stop()
		first, second := g.host("copy", a), g.host("another copy", a)
		copyDir(t, b.config.Dir, first.config.Dir)
		copyDir(t, b.config.Dir, second.config.Dir)
		b.start().ready()

		refused := func(copied *gossiper) {
			t.Helper()
			copied.start()
			select {
			case <-copied.Failed():
			case <-time.After(time.Minute):
				t.Fatal("the clone is still running after a minute")
			}
			if err := copied.Err(); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "copy") {
				t.Errorf("the clone's Err = %v, want ErrRefused that mentions the copy", err)
			}
			if s, _ := a.replica.view().Host(b.id()); s.Name != "b" || s.Address != b.roster.book.Own {
				t.Errorf("host b is listed as %s at %s", s.Name, s.Address)
			}
			copied.stop()
			a.are("a:voter b:voter c:voter")
		}

		refused(first)
		fixture.Eventually(t, "b leads", func() bool {
			if b.replica.raft.State() != raft.Leader {
				_ = a.replica.raft.LeadershipTransferToServer(transferTimeout, raft.ServerID(b.id()))
			}
			return b.replica.raft.State() == raft.Leader
		})
		refused(second)
	})
}

// The host that created the cluster has no Join list. After it moves, it must find the others
// through their saved gossip addresses.
func TestFirstHostChangesItsAddress(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a, b, c := g.three()
		for _, h := range g.hosts {
			fixture.Eventually(t, "peers", func() bool { return len(*h.memberWatcher.peers.Load()) == 2 })
		}
		for _, h := range []*gossiper{a, b, c} {
			h.stop()
		}
		g.move(a)
		for _, h := range []*gossiper{b, c, a} {
			h.start()
		}
		for _, h := range g.hosts {
			h.ready()
			h.are("a:voter b:voter c:voter")
		}
	})
}

// If two hosts swap their addresses while they are down, both must rejoin, and every host must
// learn their new addresses.
func TestAddressesAreSwapped(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		_, b, c := g.three()
		b.stop()
		c.stop()
		b.config.Bind, c.config.Bind = c.config.Bind, b.config.Bind
		b.config.Gossip, c.config.Gossip = c.config.Gossip, b.config.Gossip
		b.start()
		c.start()
		for _, h := range g.hosts {
			h.ready()
		}
		for _, h := range g.hosts {
			fixture.Eventually(t, "the new addresses", func() bool {
				for _, o := range g.hosts {
					if s, is := h.replica.view().Host(o.id()); !is || s.Address != o.roster.book.Own {
						return false
					}
				}
				return true
			})
		}
	})
}

func TestVotersAreLimited(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a, b, c := g.three()
		d := g.host("d", b).start().ready()
		for _, h := range g.hosts {
			h.are("a:voter b:voter c:voter d:nonvoter")
		}
		if d.data.IsLogOnDisk() {
			t.Error("a host without a vote keeps its log on disk")
		}
		fixture.Eventually(t, "the list says so", func() bool { h, is := a.replica.view().Host(d.id()); return is && !h.Durable })

		// When a voter leaves, the nonvoter moves its log to disk and is promoted.
		must(t, c.Leave(testContext(t)))
		c.stop()
		for _, h := range []*gossiper{a, b, d} {
			h.are("a:voter b:voter d:voter")
		}
		if !d.data.IsLogOnDisk() {
			t.Error("a voter keeps its log in memory")
		}
	})
}

// TestVotersFollowPreferences checks the vote preferences. A VoteNever host must give up its vote
// as soon as another host joins, even if it is the leader. A VotePrefer host must replace another
// voter.
func TestVotersFollowPreferences(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		laptop := g.host("a")
		laptop.config.Vote = VoteNever
		laptop.start().ready()
		laptop.are("a:voter")
		b := g.host("b", laptop).start().ready()
		b.are("a:nonvoter b:voter")
		c, d := g.host("c", b).start().ready(), g.host("d", b)
		b.are("a:nonvoter b:voter c:voter")
		d.config.Vote, d.config.Zone = VotePrefer, "rack-1"
		d.start().ready()
		c.are("a:nonvoter b:voter c:voter d:voter")
		e := g.host("e", b)
		e.config.Vote = VotePrefer
		e.start().ready()
		fixture.Eventually(t, "e votes instead of another", func() bool {
			roles := make(map[string]string)
			for _, h := range e.Hosts() {
				roles[h.Name] = h.Role
			}
			voters := e.roster.voters()
			return roles["a"] == "nonvoter" && roles["d"] != "nonvoter" && roles["e"] != "nonvoter" && len(voters) == 3
		})
		for _, h := range e.Hosts() {
			if h.Name == "d" && (h.Vote != VotePrefer || h.Zone != "rack-1") {
				t.Errorf("e lists d with vote %q in zone %q, want prefer in rack-1", h.Vote, h.Zone)
			}
		}
	})
}

// The number of voters must follow Config.Voters when all hosts are restarted with a lower value,
// and then with a higher one.
func TestVotersChange(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		g.three()
		for _, step := range []struct {
			voters int
			want   string
		}{{1, "nonvoter nonvoter voter"}, {3, "voter voter voter"}} {
			for _, h := range g.hosts {
				h.stop()
				h.config.Voters = step.voters
				h.start().ready()
			}
			fixture.Eventually(t, step.want, func() bool {
				var roles []string
				for _, s := range g.leader().Hosts() {
					roles = append(roles, strings.Replace(s.Role, "leader", "voter", 1))
				}
				slices.Sort(roles)
				return strings.Join(roles, " ") == step.want
			})
		}
	})
}

func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func TestFollowerLeaves(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a, b, c := g.three()
		leader := g.leader()
		goes := map[*gossiper]*gossiper{a: b, b: c, c: a}[leader]
		must(t, goes.Leave(testContext(t)))
		if goes.Err() != nil {
			t.Errorf("Err after Leave = %v, want nil", goes.Err())
		}
		goes.stop()
		want := map[string]string{"a": "b:voter c:voter", "b": "a:voter c:voter", "c": "a:voter b:voter"}[goes.config.Name]
		leader.are(want)
		if err := goes.tryStart(); !errors.Is(err, ErrRemoved) || !strings.Contains(err.Error(), "--reset") {
			t.Fatalf("start after Leave = %v, want ErrRemoved that mentions --reset", err)
		}

		// The host comes back as a new host with the same name.
		was := leader.Identity().Cluster
		goes.config.Reset, goes.config.Join = true, []string{leader.config.Gossip}
		goes.start().ready()
		leader.are("a:voter b:voter c:voter")
		if goes.Identity().Cluster != was {
			t.Error("the host joined a different cluster after the reset")
		}
		old, err := filepath.Glob(filepath.Join(goes.config.Dir, "old-"+"*", storeName))
		if err != nil || len(old) != 1 {
			t.Error("the old data is not kept", old, err)
		}
	})
}

func TestLeaderLeaves(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		g.three()
		leader := g.leader()
		must(t, leader.Leave(testContext(t)))
		leader.stop()
		next := g.leader()
		fixture.Eventually(t, "two are left", func() bool { return len(next.Hosts()) == 2 && len(next.roster.voters()) == 2 })
		must(t, next.Leave(testContext(t)))
		next.stop()
		last := g.leader()
		fixture.Eventually(t, "one is left", func() bool { return len(last.Hosts()) == 1 && len(last.roster.voters()) == 1 })
		if err := last.Leave(testContext(t)); !errors.Is(err, errLastPermanentHost) {
			t.Errorf("Leave on the last host = %v, want errLastPermanentHost", err)
		}
		last.openSession()
	})
}

// The leader may close a departing host's connections before the host has received the response to
// Leave. The host's retry is then refused with wire.Removed, which must count as success.
func TestLeaveSurvivesLostResponse(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a").start().ready()
		b := g.host("b", a).start().ready()
		a.are("a:voter b:voter")
		a.mu.Lock()
		a.removed[b.id()] = true
		a.mu.Unlock()
		must(t, b.Leave(testContext(t)))
	})
}

// When the only voter leaves, it must first promote another host.
func TestTheOnlyVoterLeaves(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a")
		a.config.Voters = 1
		a.start().ready()
		b := g.host("b", a)
		b.config.Voters = 1
		b.start().ready()
		a.are("a:voter b:nonvoter")
		must(t, a.Leave(testContext(t)))
		a.stop()
		b.are("b:voter")
		b.openSession()
	})
}

func TestRemovedByAnOperator(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		_, b, c := g.three()
		leader := g.leader()
		if leader == c {
			b, c = c, b
		}

		// a host with a session counts as alive
		for _, h := range []*gossiper{b, c} {
			h.openSession()
		}
		for _, name := range []string{c.config.Name, c.id(), b.config.Name} {
			if err := b.RemoveHost(testContext(t), name, false); !errors.Is(err, replication.ErrAlive) {
				t.Errorf("RemoveHost(%s) = %v, want ErrAlive", name, err)
			}
		}
		if err := b.RemoveHost(testContext(t), "nobody", true); !errors.Is(err, replication.ErrUnknownHost) {
			t.Errorf("RemoveHost of an unknown name = %v, want ErrUnknownHost", err)
		}

		c.crash()
		leader.endSession(c)
		fixture.Eventually(t, "it counts as gone", func() bool { return leader.roster.hostState(leader.mustNamed(c.config.Name)) == StateFailed })
		must(t, b.RemoveHost(testContext(t), c.config.Name, false))
		for _, h := range g.hosts {
			if h != c {
				fixture.Eventually(t, "two are left", func() bool { return len(h.Hosts()) == 2 && len(h.roster.voters()) == 2 })
			}
		}

		// When the removed host comes back, it learns of its removal, stops, and refuses to start
		// again.
		c.start()
		select {
		case <-c.Failed():
		case <-time.After(time.Minute):
			t.Fatal("the removed host is still running after a minute")
		}
		if err := c.Err(); !errors.Is(err, ErrRemoved) {
			t.Errorf("the removed host's Err = %v, want ErrRemoved", err)
		}
		c.stop()
		if err := c.tryStart(); !errors.Is(err, ErrRemoved) {
			t.Errorf("start of the removed host = %v, want ErrRemoved", err)
		}
	})
}

// A host's removal is applied, but the connection breaks before the response arrives. The retry
// must succeed, rather than report that the host is unknown.
func TestRemoveHostSurvivesLostResponse(t *testing.T) {
	g := newGossipers(t)
	var removed atomic.Pointer[func() bool] // the next connection breaks once this is true
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if broken := removed.Swap(nil); err == nil && broken != nil {
			return &brokenConn{c, *broken}, nil
		}
		return c, err
	}

	a, b, c := g.host("a"), g.host("b"), g.host("c")
	b.config.Join, c.config.Join = []string{a.config.Gossip}, []string{a.config.Gossip}
	for _, h := range g.hosts {
		h.config.dial = dial
		h.start().ready()
	}
	for _, h := range g.hosts {
		h.are("a:voter b:voter c:voter")
	}

	leader := g.leader()
	asks := map[*gossiper]*gossiper{a: b, b: c, c: a}[leader]
	goes := map[*gossiper]*gossiper{a: c, b: a, c: b}[leader]
	id := goes.id()
	isRemoved := func() bool { return !leader.roster.isMember(id) }
	removed.Store(&isRemoved)
	must(t, asks.RemoveHost(testContext(t), goes.config.Name, true))
}

// brokenConn is a connection whose reads fail once its callback returns true.
type brokenConn struct {
	net.Conn
	broken func() bool
}

func (c *brokenConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.broken() {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

// mustNamed returns the ID of the named host, and fails the test if it is not on the host list.
func (h *gossiper) mustNamed(name string) string {
	s, is := h.replica.view().HostByName(name)
	if !is {
		h.all.t.Fatal("no host ", name)
	}
	return s.ID
}

// A host that is removed while it is running must learn of that and stop.
func TestRemovedWhileAlive(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a, b, c := g.three()
		leader := g.leader()
		goes := map[*gossiper]*gossiper{a: b, b: c, c: a}[leader]
		must(t, leader.RemoveHost(testContext(t), goes.config.Name, true))
		select {
		case <-goes.Failed():
		case <-time.After(time.Minute):
			t.Fatal("the removed host is still running after a minute")
		}
		if err := goes.Err(); !errors.Is(err, ErrRemoved) {
			t.Errorf("the removed host's Err = %v, want ErrRemoved", err)
		}
	})
}

// A host was deleted from the host list, but the leader failed before removing it from the Raft
// configuration. The next leader must finish the removal.
func TestHalfFinishedRemovalIsCompleted(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a")
		a.config.goneAfter = 10 * time.Millisecond
		a.start().ready()
		must(t, a.replica.raft.AddNonvoter("left", raft.ServerAddress(g.loop+".200:1"), 0, 0).Error())
		fixture.Eventually(t, "it is no member", func() bool { _, is := a.roster.configuredServer("left"); return !is })
		a.are("a:voter")
	})
}

// With one of three voters down, neither of the others may leave, and CheckLeave must report that
// in advance.
func TestCheckLeaveRequiresQuorum(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a, b, c := g.three()
		fixture.Eventually(t, "all have heard of each other", func() bool { return a.CheckLeave() == nil && b.CheckLeave() == nil })
		c.stop()
		if errA, errB := a.CheckLeave(), b.CheckLeave(); !errors.Is(errA, replication.ErrQuorum) || !errors.Is(errB, replication.ErrQuorum) {
			t.Errorf("CheckLeave right after c stopped = %v on a and %v on b, want ErrQuorum", errA, errB)
		}
		c.start().ready()
		fixture.Eventually(t, "c is there", func() bool { return a.CheckLeave() == nil && b.CheckLeave() == nil })
	})
}

func TestOnlyVoterMayLeaveWhileAnotherHostAnswers(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a").start().ready()
		b := g.host("b", a)
		b.config.Vote = VoteNever
		b.start().ready()
		a.are("a:voter b:nonvoter")
		fixture.Eventually(t, "a has heard of b", func() bool { return a.CheckLeave() == nil })
		b.stop()
		if err := a.CheckLeave(); !errors.Is(err, replication.ErrQuorum) {
			t.Errorf("CheckLeave right after b stopped = %v, want ErrQuorum", err)
		}
	})
}

func TestDeadVoterIsReplaced(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		newHost := func(name string, join ...*gossiper) *gossiper {
			h := g.host(name, join...)
			h.config.goneAfter = 2 * time.Second
			// a host with a session does not count as gone
			h.start().ready().openSession()
			return h
		}
		a := newHost("a")
		b, c := newHost("b", a), newHost("c", a)
		a.are("a:voter b:voter c:voter")
		d := newHost("d", a)
		a.are("a:voter b:voter c:voter d:nonvoter")

		leader := g.leader()
		goes := map[*gossiper]*gossiper{a: b, b: c, c: a}[leader]
		goes.crash()
		leader.endSession(goes)
		want := strings.Replace("a:voter b:voter c:voter d:voter", goes.config.Name+":voter", goes.config.Name+":nonvoter", 1)
		leader.are(want)
		if !d.data.IsLogOnDisk() {
			t.Error("a voter keeps its log in memory")
		}

		goes.start().ready()
		goes.are(want)
		if !goes.data.IsLogOnDisk() {
			t.Error("a log on disk went to memory")
		}
	})
}

func TestHostWaitsForTakenName(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a").start().ready()
		b := g.host("b", a).start().ready()
		a.are("a:voter b:voter")
		other := g.host("b", a).start()
		fixture.Eventually(t, "it hears of the cluster", func() bool { return len(other.roster.otherHosts()) == 2 })

		// A member that changes its name to one that is taken is not ready either.
		b.stop()
		b.config.Name = "a"
		b.start()
		for _, h := range []*gossiper{other, b} {
			ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
			if err := h.Ready(ctx); err == nil {
				t.Errorf("two hosts have the name %s", h.Name())
			}
			cancel()
		}

		b.stop()
		b.config.Name = "c"
		b.start().ready()
		other.ready() // the name b is free now
		a.are("a:voter b:voter c:voter")
	})
}

// A new host must not get the name of a removed host whose session is still alive. Otherwise the
// new host would mistake that session for its own from before a restart, and close it while its
// locks might still be in use.
func TestNameWithLiveSessionIsNotReused(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, g *gossipers) {
		a := g.host("a").start().ready()
		b := g.host("b", a).start().ready()
		a.are("a:voter b:voter")
		a.openSession()
		b.openSession()
		leader, goes := a, b
		if g.leader() == b {
			leader, goes = b, a
		}
		must(t, leader.RemoveHost(testContext(t), goes.config.Name, true))
		other := g.host(goes.config.Name, leader).start()
		req := other.roster.admitRequest()
		if e := leader.membership.admit(testContext(t), req).Error; e.GetKind() != clusterpb.ErrorKind_NAME_TAKEN {
			t.Errorf("admit under a name that still has a session = %v, want NAME_TAKEN", e)
		}
		leader.endSession(goes)
		other.ready()
	})
}
