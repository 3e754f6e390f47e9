package cluster

import (
	"fmt"
	"testing"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// TestProposeAnywhere checks that entries proposed on any of three nodes are applied on all of
// them.
func TestProposeAnywhere(t *testing.T) {
	c := newTestCluster(t, 3, testOptions{})
	for i, n := range c.nodes {
		insist(t, func() error { return propose(n.Node, openSession(n.name(), uint64(i+1))) })
		var id uint64
		fixture.Eventually(t, "its session", func() bool {
			for s := range n.view().Sessions() {
				if s.Nonce == uint64(i+1) {
					id = s.ID
				}
			}
			return id != 0
		})
		for k := range uint64(50) {
			insist(t, func() error { return propose(n.Node, makeFile(id, k+1, n.name()+string(rune('0'+k)))) })
		}
	}
	c.agree()
	for _, n := range c.nodes {
		if v := n.view(); v.Lookup(state.Root, "a0") == nil || v.Lookup(state.Root, "b0") == nil || v.Lookup(state.Root, "c0") == nil {
			t.Errorf("%s lacks a file", n.name())
		}
	}
}

// TestLaggingNodeGetsSnapshot checks that a node that has missed compacted entries receives a
// snapshot, and that its data directory passes verification afterwards.
func TestLaggingNodeGetsSnapshot(t *testing.T) {
	c := newTestCluster(t, 3, testOptions{config: func(_ int, c *Config) {
		c.limits = storage.Limits{Entries: 200, Bytes: 1 << 40, TrailingEntries: 20, TrailingBytes: 1 << 30, SegmentBytes: 32 << 10}
	}})
	lagging := c.followers()[0]
	lagging.stop()

	leader := c.leader()
	insist(t, func() error { return propose(leader.Node, openSession("x", 1)) })
	var id uint64
	for s := range leader.view().Sessions() {
		id = s.ID
	}
	for k := range uint64(1000) {
		insist(t, func() error { return propose(leader.Node, makeFile(id, k+1, fmt.Sprint("f", k))) })
	}
	must(t, leader.Snapshot())

	lagging.again()
	c.agree()
	if st := lagging.Status(); st.Snapshot == 0 {
		t.Errorf("it got no snapshot: %+v", st)
	}

	lagging.stop()
	if _, err := storage.Verify(lagging.config.Dir); err != nil {
		t.Fatal(err)
	}
	lagging.again()
	insist(t, func() error { return propose(lagging.Node, makeFile(id, 1001, "last")) })
	c.agree()
}
