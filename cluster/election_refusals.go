package cluster

import (
	"sync"

	"github.com/hashicorp/raft"
)

// refusalCounter counts the voters that refuse this host their vote. raft does not notice a lost
// election: it waits until the time of the election is over, which takes seconds.
type refusalCounter struct {
	mu           sync.Mutex
	term         uint64        // of the election that is counted
	oldLeader    raft.ServerID // its answer does not count: it is gone
	refusalsLeft int           // how many more voters may refuse before the election is lost
	lost         bool
}

// start begins to count for a new election. This host is one of the voters.
func (t *refusalCounter) start(term uint64, voters []raft.ServerID, oldLeader raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	others, needed := -1, len(voters)/2
	for _, id := range voters {
		if id != oldLeader {
			others++
		}
	}
	t.term, t.oldLeader, t.refusalsLeft, t.lost = term, oldLeader, others-needed, false
}

// addRefusal counts a refused vote. It reports whether this one loses the election.
func (t *refusalCounter) addRefusal(term uint64, voter raft.ServerID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if term != t.term || voter == t.oldLeader || t.lost {
		return false
	}
	t.refusalsLeft--
	t.lost = t.refusalsLeft < 0
	return t.lost
}

// isLost reports whether the last election is lost.
func (t *refusalCounter) isLost() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lost
}
