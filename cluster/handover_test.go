package cluster

import (
	"bytes"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// TestReloadContinuesFromHandover reloads a host between writes, and checks that the new daemon
// continues from the state that was handed over. It covers the only host of a cluster, the leader
// of three hosts, and a follower.
func TestReloadContinuesFromHandover(t *testing.T) {
	limit := uint64(100)
	writeLimits := func(n *testNode) {
		t.Helper()
		for range 5 {
			limit++
			insist(t, func() error {
				return propose(n.Node, &statepb.Command{Op: &statepb.Command_SetLimits{SetLimits: &statepb.SetLimits{NameLen: limit}}})
			})
		}
	}
	for _, hosts := range []int{1, 3} {
		c := newTestCluster(t, hosts, testOptions{})
		for range 2 { // the leader first
			leader := c.leader()
			n := leader
			if hosts > 1 && leader == c.nodes[0] {
				n = c.nodes[1]
			}
			writeLimits(leader)
			early := n.view()
			writeLimits(leader)
			n.PrepareForReload()

			last := n.view()
			entries, err := n.EntriesAfter(early.Index(), last.Index())
			must(t, err)
			var b bytes.Buffer
			_, err = early.WriteTo(&b)
			must(t, err)
			s, err := state.ReadSnapshot(&b)
			must(t, err)
			for _, e := range entries {
				_, err := s.Apply(e.Index, e.Data)
				must(t, err)
			}
			if s.View().Digest() != last.Digest() {
				t.Fatal("replaying EntriesAfter on the earlier state does not reproduce the later state")
			}

			opened := make(chan *Node, 1)
			next := n.config
			next.Handover = &Handover{State: s}
			go func() {
				node, err := Open(next) // waits for the data directory
				if err != nil {
					t.Error(err)
				}
				opened <- node
			}()
			select {
			case <-opened:
				t.Fatal("the new daemon opened the data directory while the old one still had it")
			case <-time.After(50 * time.Millisecond):
			}

			must(t, n.CloseForReload())
			began := time.Now()
			n.Node = <-opened
			if n.Node == nil {
				return
			}
			must(t, n.Start(n.host))
			n.ready()
			t.Logf("%d hosts: ready again after %v", hosts, time.Since(began))
			writeLimits(c.leader())
			c.agree()
		}
	}
}

// After a reload, the new daemon must not reread the entries that its handed-over state already
// contains.
func TestReloadReadsNoOldEntries(t *testing.T) {
	simulateFault(t, 1, nil, func(s *simulation, h []*simHost) {
		proposeEmpty(h[0].node(), 2*maxReplayedEntries)
		s.awaitCommit(commitLimit)
		before, reads := h[0].node(), h[0].disk.countReads()
		signal(h[0].daemon.takeOver)
		s.within(commitLimit, "the next run", func() bool { return h[0].node() != nil && h[0].node() != before })
		s.awaitCommit(commitLimit)
		if reads = h[0].disk.countReads() - reads; reads > 10 {
			t.Errorf("the reload read %d entries, want at most 10", reads)
		}
	})
}
