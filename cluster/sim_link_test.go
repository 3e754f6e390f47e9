package cluster

import (
	"testing"
	"time"
)

// A host wins an election, and then its disk stalls. It links to the next leader meanwhile. When the
// disk recovers, raft can still complete the barrier of the old term, so the host starts leading and
// stops at once. Its entries and reads must reach the real leader afterward.
func TestHostThatLeadsLateLinksAgain(t *testing.T) {
	simulateFault(t, 4, func(o *simOptions) { o.spares = NoSpares }, func(s *simulation, h []*simHost) {
		leader, followers := s.settle()
		voter, relayed := followers[0], h[3]
		for _, late := range []*simHost{voter, relayed} {
			n := late.node()
			n.leadershipManager.startLeading(n.replica.raft.CurrentTerm() - 1)
			n.leadershipManager.stopLeading()
			s.pause(s.promptly(maxLinkPause))

			results := make(chan error, 2)
			late.daemon.write(n, func(err error) { results <- err })
			n.ReadIndex(func(_ uint64, err error) { results <- err })
			s.within(s.promptly(time.Second), "a write and a read on "+late.name, func() bool { return len(results) == 2 })
			must(t, <-results)
			must(t, <-results)
			if _, name := n.relayState.position(); name != leader.name {
				s.fail("%s takes %q for the leader, not %s", late, name, leader)
			}
		}
	})
}
