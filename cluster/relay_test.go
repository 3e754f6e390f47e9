package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// relayCluster is a test cluster in which each relay accepts one follower, so that a few hosts form
// a deep tree. By default it has one voter and no spares.
type relayCluster struct {
	*gossipers
	configure func(*gossiper)
}

func newRelayCluster(g *gossipers, size int, configure func(*gossiper)) *relayCluster {
	c := &relayCluster{gossipers: g, configure: configure}
	for range size {
		c.add()
	}
	return c
}

func (c *relayCluster) add() *gossiper {
	h := c.host(string(rune('a'+len(c.hosts))), c.hosts[:min(1, len(c.hosts))]...)
	h.config.Voters, h.config.Spares, h.config.RelayFanout = 1, NoSpares, 1
	if c.configure != nil {
		c.configure(h)
	}
	return h.start().ready()
}

// hasRoots waits until this host sees exactly the named hosts as roots. A root is a voter or a
// spare, that is, a host without a relay. The names are separated by spaces, as in "a b".
func (h *gossiper) hasRoots(want string) {
	h.all.t.Helper()
	fixture.Eventually(h.all.t, h.config.Name+" knows the roots "+want, func() bool {
		var names []string
		for _, s := range h.Hosts() {
			if !s.Relayed {
				names = append(names, s.Name)
			}
		}
		return strings.Join(names, " ") == want
	})
}

// awaitRelay waits until the host has a relay, and returns the relay.
func (h *gossiper) awaitRelay() *gossiper {
	h.all.t.Helper()
	i := -1
	fixture.Eventually(h.all.t, h.config.Name+" has a relay", func() bool {
		name := h.Status().Relay
		i = slices.IndexFunc(h.all.hosts, func(r *gossiper) bool { return r.config.Name == name })
		return i >= 0
	})
	return h.all.hosts[i]
}

// mustWork checks that the hosts can propose entries, renew sessions and catch up with the leader.
func (c *relayCluster) mustWork(hosts ...*gossiper) {
	c.t.Helper()
	for _, h := range hosts {
		h.openSession()
		stamp := h.host.(*testHost).stamp.Load() + 1
		fixture.Eventually(c.t, h.Name()+" gets a lease", func() bool { return h.tryRenewal(stamp) })
	}
	for _, h := range hosts {
		fixture.Eventually(c.t, h.Name()+" has the leader's state", func() bool { return h.replica.view().Digest() == c.leader().replica.view().Digest() })
	}
}

// tryRenewal opens and renews a session, and reports whether the host gets a lease before the
// session expires. The leader batches renewals for a fraction of the TTL, so a short TTL keeps the
// test fast.
func (h *gossiper) tryRenewal(stamp int64) bool {
	op := &statepb.OpenSession{Host: "short-" + h.Name(), Nonce: uint64(time.Now().UnixNano()), Ttl: int64(state.MinTTL)}
	if proposeTo(h.Node, &statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: op}}) != nil {
		return false
	}
	must(h.all.t, h.replica.appliedWaiters.Wait(testContext(h.all.t), h.replica.leaderIndex(), h.replica.stateIndex))
	session, lease := h.roster.takeCensus().sessions[op.Host], &h.host.(*testHost).stamp
	h.Renew(session, stamp)
	fixture.Eventually(h.all.t, "a lease, or the end of the session", func() bool {
		_, lives := h.replica.view().Session(session)
		return !lives || lease.Load() == stamp
	})
	return lease.Load() == stamp
}

func TestRelayedHostsRestartLeaveAndAreRemoved(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, hosts *gossipers) {
		g := newRelayCluster(hosts, 5, nil)
		a, b, c, d, e := g.hosts[0], g.hosts[1], g.hosts[2], g.hosts[3], g.hosts[4]
		e.are("a:voter b:nonvoter c:nonvoter d:nonvoter e:nonvoter")
		e.hasRoots("a")
		g.mustWork(g.hosts...)
		for _, h := range g.hosts {
			if s := h.Status(); s.Followers > 1 || s.Nonvoters != 4 || s.Durable != (h == a) {
				t.Errorf("status = %+v, want at most 1 follower, 4 nonvoters, and the log on disk only on a", s)
			}
		}

		b.crash()
		g.mustWork(c, d, e)
		// b restarts without its in-memory log, and with a wrong key that excludes it from gossip.
		b.config.GossipKeys = [][]byte{make([]byte, 16)}
		g.mustWork(b.start().ready())

		must(t, c.Leave(testContext(t)))
		must(t, e.RemoveHost(testContext(t), "d", true))
		fixture.Eventually(t, "the removed host stops", func() bool { return errors.Is(d.Err(), ErrRemoved) })
		e.are("a:voter b:nonvoter e:nonvoter")
		g.mustWork(b, e)
	})
}

// startInnerRelay starts a cluster that has a chain of two relays. It returns the network, the
// cluster, the relay that is farther from the leader, and a follower of that relay.
func startInnerRelay(t *testing.T) (network *fixture.Net, g *relayCluster, relay, follower *gossiper) {
	t.TempDir()                // register its cleanup first, so that it runs after the hosts have stopped
	network = fixture.NewNet() // gossip does not use it
	g = newRelayCluster(newGossipers(t), 4, func(h *gossiper) {
		ip := h.ip()
		h.config.RelayFanout = 2
		h.config.dial = func(ctx context.Context, address string) (net.Conn, error) { return network.Dial(ctx, ip, address) }
	})
	t.Cleanup(network.Heal)
	fixture.Eventually(t, "a host below another relayed one", func() bool {
		return slices.ContainsFunc(g.hosts[1:], func(h *gossiper) bool {
			follower, relay = h, h.awaitRelay()
			return relay != g.hosts[0]
		})
	})
	return network, g, relay, follower
}

// A host must abandon a relay that has stopped applying entries, even though that relay keeps
// sending heartbeats and forwarding proposals.
func TestHostLeavesRelayThatIsBehind(t *testing.T) {
	_, g, relay, follower := startInnerRelay(t)
	host := relay.host.(*testHost)
	host.mu.Lock()
	defer host.mu.Unlock()
	g.mustWork(follower)
}

func TestHostLeavesSilentRelay(t *testing.T) {
	network, g, silent, d := startInnerRelay(t)
	network.Freeze(silent.ip())
	g.mustWork(d)
	fixture.Eventually(t, "the partitioned host notices", func() bool { return !silent.Contact().LostAt.IsZero() })
	network.Thaw(silent.ip())
	g.mustWork(silent)
}

func TestRelaySendsSnapshotAndLongEntries(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, hosts *gossipers) {
		g := newRelayCluster(hosts, 2, func(h *gossiper) {
			h.config.limits = storage.DefaultLimits
			h.config.limits.TrailingEntries = 1
		})
		a, b := g.hosts[0], g.hosts[1]
		b.openSession()
		var files []*statepb.Command
		for i, session := uint64(1), b.roster.takeCensus().sessions["b"]; i <= 1000; i++ {
			files = append(files, makeFile(session, i, fmt.Sprintf("%0200d", i)))
		}
		insist(t, func() error { return propose(b.Node, files...) })
		g.mustWork(b)
		must(t, errors.Join(a.Snapshot(), b.Snapshot()))
		c := g.add()
		g.mustWork(c)
		if nodes, _ := c.replica.view().Counts(); nodes != 1001 || c.Status().Snapshot == 0 {
			t.Errorf("the new host has %d nodes and status %+v, want 1001 nodes and a snapshot", nodes, c.Status())
		}
		c.stop()
		g.mustWork(c.start().ready())
	})
}

func TestRelayedHostsReplaceSpareAndVoter(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, hosts *gossipers) {
		g := newRelayCluster(hosts, 3, func(h *gossiper) { h.config.Voters, h.config.Spares, h.config.goneAfter = 3, 1, time.Second })
		a, b := g.hosts[0], g.hosts[1]
		b.are("a:voter b:voter c:voter")
		b.openSession() // a host with a session never counts as gone
		g.hosts[2].openSession()
		d := g.add()
		d.hasRoots("a b c d")
		d.stop()
		e := g.add()
		e.openSession()
		e.hasRoots("a b c e")
		d.start().ready().awaitRelay()
		a.stop()
		d.hasRoots("b c d e")
		a.start().ready().awaitRelay() // its own log still says that it is a voter
		g.mustWork(g.hosts...)
	})
}

func TestOnlyVoterLeavesItsVoteToRelayedHost(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, hosts *gossipers) {
		g := newRelayCluster(hosts, 3, nil)
		must(t, g.hosts[0].Leave(testContext(t)))
		g.hosts[0].stop()
		g.mustWork(g.hosts[1:]...)
	})
}

func TestHostsStayInConfigurationUntilLevelHasRelays(t *testing.T) {
	simulateGossipers(t, func(t *testing.T, hosts *gossipers) {
		g := newRelayCluster(hosts, 3, func(h *gossiper) {
			if h.config.Name == "a" {
				h.createOldCluster()
			}
		})
		a, c := g.hosts[0], g.hosts[2]
		if roots := a.roster.book.Configured(); len(roots) != 3 {
			t.Fatalf("at the first level, the configuration is %v", roots)
		}
		must(t, c.Upgrade(testContext(t)))
		c.hasRoots("a")
		c.awaitRelay()
		g.mustWork(g.hosts...)
	})
}
