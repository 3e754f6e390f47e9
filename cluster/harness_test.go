package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/loopaddr"
)

// testCluster is a cluster of nodes in this process. Each has its own loopback address, and runs
// real raft over TCP on a real disk.
type testCluster struct {
	testOptions
	t     testing.TB
	loop  string // common prefix of the nodes' addresses
	net   *fixture.Net
	nodes []*testNode
}

// testOptions customizes the nodes of a testCluster. All fields are optional.
type testOptions struct {
	config func(i int, c *Config)
	// The host function creates a node's Host each time the node starts; the default is a testHost.
	// The "started" hook runs once the node is ready, and the "ending" hook just before it stops.
	host    func(n *testNode) Host
	opened  func(n *testNode) // between Open and Start
	started func(n *testNode)
	ending  func(n *testNode)
}

// testNode is a member of a testCluster. Node is nil while it is stopped.
type testNode struct {
	*Node
	cluster *testCluster
	config  Config
	host    Host // notified of applied entries
	id      raft.ServerID
	address string
	gone    chan struct{} // closed once a simulated crash has finished
}

// newTestCluster starts a cluster with the given number of voters. When the test ends, it shuts the
// cluster down and checks for leaked goroutines.
func newTestCluster(t testing.TB, size int, o testOptions) *testCluster {
	t.Helper()
	ignore := goleak.IgnoreCurrent()
	t.TempDir() // register its cleanup first, so that it runs after the nodes have stopped
	t.Cleanup(func() { fixture.NoLeaks(t, ignore) })
	c := &testCluster{t: t, loop: loopaddr.ReserveNet(), net: fixture.NewNet(), testOptions: o}
	t.Cleanup(func() {
		c.net.Heal()
		var all sync.WaitGroup
		for _, n := range c.nodes {
			all.Go(n.stop)
		}
		all.Wait()
	})
	for range size {
		c.add()
	}
	return c
}

// add starts a new node and makes it a voter. The first node creates the cluster instead.
func (c *testCluster) add() *testNode { return c.join((*raft.Raft).AddVoter) }

// join starts a new node. Unless it is the first node, join adds it to the Raft configuration with
// the given method, which is AddVoter or AddNonvoter.
func (c *testCluster) join(as func(*raft.Raft, raft.ServerID, raft.ServerAddress, uint64, time.Duration) raft.IndexFuture) *testNode {
	c.t.Helper()
	i := len(c.nodes)
	ip := fmt.Sprintf("%s.%d", c.loop, i+1)
	n := &testNode{cluster: c}
	n.config = Config{
		Dir: filepath.Join(c.t.TempDir(), "data"), Name: string(rune('a' + i)), Bind: fmt.Sprintf("%s:%d", ip, loopaddr.Port),
		Logger: fixture.Logger(c.t, n.name),
	}
	n.config.dial = func(ctx context.Context, address string) (net.Conn, error) { return c.net.Dial(ctx, ip, address) }
	if i > 0 {
		n.config.memberOf = c.nodes[0].Identity().Cluster
	}
	if c.config != nil {
		c.config(i, &n.config)
	}

	c.nodes = append(c.nodes, n)
	n.start()
	n.id = raft.ServerID(n.Identity().Host)
	if i > 0 {
		n.enlist(as)
	}
	n.ready()
	return n
}

func (n *testNode) name() string { return n.config.Name }

// enlist makes the current leader add the node to the Raft configuration with the given method,
// which is AddVoter or AddNonvoter.
func (n *testNode) enlist(as func(*raft.Raft, raft.ServerID, raft.ServerAddress, uint64, time.Duration) raft.IndexFuture) {
	n.cluster.t.Helper()
	fixture.Eventually(n.cluster.t, n.name()+" is a member", func() bool {
		return as(n.cluster.leader().replica.raft.Raft, n.id, raft.ServerAddress(n.address), 0, 0).Error() == nil
	})
}

// start opens and starts the node, which may be new or may have been stopped earlier.
func (n *testNode) start() {
	n.cluster.t.Helper()
	node, err := Open(n.config)
	if err != nil {
		n.cluster.t.Fatal(err)
	}
	n.Node, n.host = node, newTestHost()
	if n.cluster.opened != nil {
		n.cluster.opened(n)
	}
	if n.cluster.host != nil {
		n.host = n.cluster.host(n)
	}
	if err := node.Start(n.host); err != nil {
		n.cluster.t.Fatal(err)
	}
	n.address = string(node.replica.trans.LocalAddr())
}

func (n *testNode) ready() {
	n.cluster.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := n.Ready(ctx); err != nil {
		n.cluster.t.Fatal(err)
	}
	if n.cluster.started != nil {
		n.cluster.started(n)
	}
}

// again restarts a stopped or crashed node, and waits until it is ready.
func (n *testNode) again() {
	n.cluster.t.Helper()
	if n.gone != nil {
		<-n.gone
	}
	n.start()
	n.ready()
}

// stop shuts down the node, if it is running.
func (n *testNode) stop() {
	if n.gone != nil {
		<-n.gone
	}
	if n.Node == nil {
		return
	}
	if n.cluster.ending != nil {
		n.cluster.ending(n)
	}
	if err := n.Close(); err != nil {
		n.cluster.t.Error(err)
	}
	n.Node = nil
}

// crash simulates a crash: it disconnects the node from the network immediately, and closes it in
// the background.
func (n *testNode) crash() {
	n.cluster.net.Freeze(n.ip())
	node, ending := n.Node, n.cluster.ending
	n.Node = nil
	n.gone = make(chan struct{})
	go func() {
		defer close(n.gone)
		node.Close()
		if ending != nil {
			ending(n)
		}
		n.cluster.net.Reset(n.ip())
		n.cluster.net.Thaw(n.ip())
	}()
}

func (n *testNode) ip() string {
	host, _, _ := net.SplitHostPort(n.address)
	return host
}

// leader waits until a running, reachable node is the leader, and returns it.
func (c *testCluster) leader() *testNode {
	c.t.Helper()
	var found *testNode
	fixture.Eventually(c.t, "a leader", func() bool {
		for _, n := range c.nodes {
			if n.Node == nil || c.net.Frozen(n.ip()) {
				continue
			}
			if t, _ := n.replica.leadership.get(); t != nil {
				found = n
				return true
			}
		}
		return false
	})
	return found
}

// followers returns the running nodes other than the leader.
func (c *testCluster) followers() (all []*testNode) {
	leader := c.leader()
	for _, n := range c.nodes {
		if n != leader && n.Node != nil {
			all = append(all, n)
		}
	}
	return all
}

// agree waits until all running nodes have caught up with the leader, and checks that their states
// are identical.
func (c *testCluster) agree() {
	c.t.Helper()
	var leader *testNode
	fixture.Eventually(c.t, "a barrier", func() bool {
		leader = c.leader()
		return leader.replica.raft.Barrier(0).Error() == nil
	})
	want := leader.view()
	for _, n := range c.nodes {
		if n.Node == nil {
			continue
		}
		fixture.Eventually(c.t, n.name()+" catches up", func() bool { return n.replica.stateIndex() >= want.Index() })
		if v := n.view(); v.Index() == want.Index() && v.Digest() != want.Digest() {
			c.t.Errorf("%s differs at entry %d", n.name(), want.Index())
		}
	}
}

func (n *testNode) view() *state.View { return n.replica.machine.View() }

// insist calls the propose callback, and retries for as long as it fails because there is no
// leader. On a busy machine, a cluster can lose its leader at any time.
func insist(t testing.TB, propose func() error) {
	t.Helper()
	var err error
	fixture.Eventually(t, "a leader that takes it", func() bool {
		err = propose()
		return !errors.Is(err, replication.ErrNoLeader)
	})
	must(t, err)
}
