package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/faketime"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/loopaddr"
	"github.com/lockfs/lockfs/tests/support/simnet"
)

// gossipers is a test cluster of in-process hosts that find each other by gossip. Each host has its
// own address, on the loopback interface or on a simulated network.
type gossipers struct {
	t     testing.TB
	loop  string // common prefix of the hosts' addresses
	used  int    // number of addresses handed out
	hosts []*gossiper

	network *simnet.Network // nil on the real network
}

// move gives a host new addresses that no host has used before.
func (g *gossipers) move(h *gossiper) {
	g.used++
	ip := fmt.Sprintf("%s.%d", g.loop, g.used)
	h.config.Bind, h.config.Gossip = fmt.Sprintf("%s:%d", ip, loopaddr.Port), fmt.Sprintf("%s:%d", ip, loopaddr.GossipPort)
}

// gossiper is one host in a test cluster that uses gossip. Its Node is nil while the host is
// stopped.
type gossiper struct {
	*Node
	all     *gossipers
	config  Config
	process *simnet.Process // nil on the real network
}

// simulateGossipers runs a test on a simulated clock and network. Time passes only while all hosts
// are idle, so a busy machine causes neither timeouts nor elections.
func simulateGossipers(t *testing.T, test func(*testing.T, *gossipers)) {
	faketime.Test(t, func(t *testing.T) {
		g := &gossipers{t: t, loop: "127.0.1", network: simnet.New(effort.Seed(t), time.Millisecond)}
		defer time.Sleep(time.Minute) // some library goroutines exit only at their next timeout
		defer g.stopAll()
		test(t, g)
	})
}

// newGossipers returns a cluster with real sockets and a real clock. Prefer simulateGossipers.
func newGossipers(t testing.TB) *gossipers {
	ignore := goleak.IgnoreCurrent()
	// serf and memberlist do not wait for all of their goroutines, some of which sleep for seconds.
	t.Cleanup(func() {
		fixture.NoLeaks(t, ignore, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probe"),
			goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).pushPullNode"))
	})
	g := &gossipers{t: t, loop: loopaddr.ReserveNet()}
	t.Cleanup(g.stopAll)
	return g
}

func (g *gossipers) stopAll() {
	var all sync.WaitGroup
	for _, h := range g.hosts {
		all.Go(h.stop)
	}
	all.Wait()
}

// host returns a new host that is configured to join the given hosts, but has not been started.
func (g *gossipers) host(name string, join ...*gossiper) *gossiper {
	h := &gossiper{all: g}
	h.config = Config{
		Dir: filepath.Join(g.t.TempDir(), "data"), Name: name, Voters: 3, Version: "test",
		Logger: fixture.Logger(g.t, func() string { return name }), fastGossip: true,
	}
	g.move(h)
	for _, j := range join {
		h.config.Join = append(h.config.Join, j.config.Gossip)
	}
	g.hosts = append(g.hosts, h)
	return h
}

// start starts the host, and fails the test on error.
func (h *gossiper) start() *gossiper {
	h.all.t.Helper()
	if err := h.tryStart(); err != nil {
		h.all.t.Fatal(err)
	}
	return h
}

func (h *gossiper) ip() string {
	ip, _, _ := net.SplitHostPort(h.config.Bind)
	return ip
}

// attachToNetwork gives the host a new process on the simulated network.
func (h *gossiper) attachToNetwork() {
	if h.process != nil {
		h.process.Kill()
	}
	process := h.all.network.Start(h.ip())
	h.process = process
	h.config.dial = process.Dial
	h.config.listenTCP = func(bind string) (net.Listener, error) { return process.Listen(bind, nil), nil }
	h.config.gossipTransport = process.ListenGossip(h.config.Gossip)
}

func (h *gossiper) tryStart() error {
	if h.all.network != nil {
		h.attachToNetwork()
	}
	n, err := Open(h.config)
	if err != nil {
		return err
	}
	if err := n.Start(newTestHost()); err != nil {
		n.Close()
		return err
	}
	h.Node = n
	h.config.Reset = false
	return nil
}

func (h *gossiper) stop() {
	if h.Node == nil {
		return
	}
	if err := h.Close(); err != nil {
		h.all.t.Error(err)
	}
	h.Node = nil
}

// crash stops the host without announcing its departure by gossip.
func (h *gossiper) crash() {
	h.fail(errors.New("crashed by the test"))
	h.stop()
}

func (h *gossiper) ready() *gossiper {
	h.all.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := h.Ready(ctx); err != nil {
		h.all.t.Fatal(h.config.Name, ": ", err)
	}
	return h
}

// openSession opens a long-lived session for h. The leader never treats a host with a session as
// failed or stopped.
func (h *gossiper) openSession() {
	h.all.t.Helper()
	c := &statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: h.Name(), Nonce: uint64(time.Now().UnixNano()), Ttl: int64(time.Hour)}}}
	insist(h.all.t, func() error { return proposeTo(h.Node, c) })
	fixture.Eventually(h.all.t, "a session", func() bool { return h.roster.hasSession(h.id()) })
}

// endSession expires the session of a crashed host, as the leader would after its TTL.
func (h *gossiper) endSession(of *gossiper) {
	h.all.t.Helper()
	for s := range h.replica.view().Sessions() {
		if s.Host == of.config.Name {
			end := &statepb.EndSession{Session: s.ID, RenewedIndex: s.Renewed}
			insist(h.all.t, func() error {
				return proposeTo(h.Node, &statepb.Command{Op: &statepb.Command_EndSession{EndSession: end}})
			})
		}
	}
}

func proposeTo(n *Node, c *statepb.Command) error {
	done := make(chan error, 1)
	n.Propose(state.EncodeEntry([]*statepb.Command{c}), func(err error) { done <- err })
	return <-done
}

// The are method waits until this host lists exactly the given hosts and roles, such as "a:voter
// b:nonvoter". The leader counts as a voter.
func (h *gossiper) are(want string) {
	h.all.t.Helper()
	got := ""
	defer func() {
		if h.all.t.Failed() {
			h.all.t.Logf("%s has %s, and want %s", h.config.Name, got, want)
		}
	}()
	fixture.Eventually(h.all.t, h.config.Name+" knows "+want, func() bool {
		var words []string
		for _, s := range h.Hosts() {
			words = append(words, s.Name+":"+strings.Replace(s.Role, "leader", "voter", 1))
		}
		got = strings.Join(words, " ")
		return got == want
	})
}

// leader waits until one of the running hosts is the leader, and returns it.
func (g *gossipers) leader() *gossiper {
	g.t.Helper()
	var found *gossiper
	fixture.Eventually(g.t, "a leader", func() bool {
		for _, h := range g.hosts {
			if h.Node != nil {
				if t, _ := h.replica.leadership.get(); t != nil {
					found = h
					return true
				}
			}
		}
		return false
	})
	return found
}

// three starts a cluster of three voters. Host a creates it, and hosts b and c join.
func (g *gossipers) three() (a, b, c *gossiper) {
	g.t.Helper()
	a = g.host("a").start()
	b = g.host("b", a).start()
	c = g.host("c", a).start()
	for _, h := range g.hosts {
		h.ready()
	}
	for _, h := range g.hosts {
		h.are("a:voter b:voter c:voter")
	}
	return a, b, c
}
