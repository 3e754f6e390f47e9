package cluster

import (
	"sync"

	"github.com/hashicorp/raft"
)

// refusalCounter counts the voters that refuse to vote for this host, to detect a lost election
// early. Raft itself would wait for the election timeout, which takes seconds.
type refusalCounter struct {
	mu           sync.Mutex
	term         uint64        // term of the election being counted
	oldLeader    raft.ServerID // presumed dead, so its response is ignored
	refusalsLeft int           // how many more voters may refuse before the election is lost
	lost         bool
}

// start resets the counter for a new election. voters includes this host.
func (t *refusalCounter) start(term uint64, voters []raft.ServerID, oldLeader raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	others := -1
	needed := len(voters) / 2
	for _, id := range voters {
		if id != oldLeader {
			others++
		}
	}
	t.term = term
	t.oldLeader = oldLeader
	t.refusalsLeft = others - needed
	t.lost = false
}

// addRefusal records that a voter refused to vote for this host. It returns true if this is the
// refusal that makes the election impossible to win.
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

// isLost reports whether the most recent election is known to be lost.
func (t *refusalCounter) isLost() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lost
}
