package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// TestHostThatDiffersIsNoticed first checks that identical states compare as equal, and then
// corrupts one host's state. Both the leader and that host must report the difference, and keep
// running.
func TestHostThatDiffersIsNoticed(t *testing.T) {
	c := newTestCluster(t, 3, testOptions{config: func(_ int, c *Config) { c.comparePeriod = 50 * time.Millisecond }})
	a := c.nodes[0]
	s, seq := session(t, a.Node, a.host.(*testHost), 1), uint64(0)
	// changeUntil creates files until the holds callback returns true.
	changeUntil := func(what string, holds func() bool) {
		t.Helper()
		fixture.Eventually(t, what, func() bool {
			seq++
			insist(t, func() error { return propose(a.Node, makeFile(s, seq, fmt.Sprint(seq))) })
			return holds()
		})
	}
	for range 2 { // the second digest shows that the first ones were compared
		index := a.replica.logEnd().index
		changeUntil("all hosts have a digest", func() bool {
			return !slices.ContainsFunc(c.nodes, func(n *testNode) bool { return n.comparer.lastDigest().GetIndex() <= index })
		})
	}
	for _, n := range c.nodes {
		if got := n.Status().DiffersFrom; got != nil {
			t.Fatalf("%s differs from %v", n.name(), got)
		}
	}

	faulty := c.followers()[0]
	if faulty == a {
		faulty = c.followers()[1]
	}
	wrong, err := copyState(faulty.view())
	must(t, err)
	faulty.stop()
	wrong.View().Lookup(state.Root, "1").Perm = 0o600
	faulty.config.Handover = &Handover{State: wrong}
	faulty.again()
	changeUntil("the leader and the faulty host name each other", func() bool {
		leader := c.leader()
		return (slices.Contains(faulty.Status().DiffersFrom, leader.name()) && slices.Equal(leader.Status().DiffersFrom, []string{faulty.name()})) ||
			(leader == faulty && len(leader.Status().DiffersFrom) == 2)
	})

	faulty.stop()
	faulty.config.Handover = nil
	faulty.again()
	changeUntil("no host differs after the state was read again", func() bool {
		return !slices.ContainsFunc(c.nodes, func(n *testNode) bool { return n.Status().DiffersFrom != nil })
	})
}
