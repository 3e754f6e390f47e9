package cluster

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
)

// A voter stores a vote together with its term, before raft has decided on it. After a power
// failure, raft grants a stored vote without any check, so it must be the one that raft would have
// granted.
func TestVoteIsStoredWithItsTerm(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, h []*simHost) {
		voter, first, second := h[0], h[1], h[2]
		first.kill()
		second.kill()
		s.pause(2 * defaultLeaderTimeout)
		term, end := voter.node().replica.raft.CurrentTerm(), voter.node().replica.logEnd()
		behind := logEnd{end.term, end.index - 1}

		ask := func(candidate *simHost, term uint64, end logEnd, want bool) {
			t.Helper()
			s.history.noteRequest(string(candidate.id), term)
			response, err := voter.node().replica.trans.InjectRequest(&raft.RequestVoteRequest{
				RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(candidate.id)},
				Term:      term, LastLogTerm: end.term, LastLogIndex: end.index, LeadershipTransfer: true,
			}, time.Second)
			must(t, err)
			if got := response.(*raft.RequestVoteResponse).Granted; got != want {
				t.Errorf("the vote for %s in term %d with a log up to %v is granted: %v, want %v", candidate, term, end, got, want)
			}
		}
		losePower := func() {
			voter.powerOff()
			voter.start()
			s.within(commitLimit, "the start", func() bool { return voter.node() != nil })
		}

		ask(first, term+1, behind, false)
		losePower()
		ask(first, term+1, behind, false)

		var writes atomic.Int32
		voter.disk.setTrap(&diskTrap{matches: func(op storage.Operation) bool {
			if storesTerm.matches(op) || storesVote.matches(op) {
				writes.Add(1)
			}
			return false
		}})
		ask(first, term+2, end, true)
		if writes.Load() != 1 {
			t.Errorf("the term and the vote took %d writes, want 1", writes.Load())
		}

		losePower()
		if got := voter.node().replica.raft.CurrentTerm(); got != term+2 {
			t.Errorf("term after the power failure = %d, want %d", got, term+2)
		}
		ask(second, term+2, end, false)
		ask(first, term+2, end, true)
	})
}
