package raftadapter

import (
	"errors"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// The leader can determine the index for a linearizable read without writing to the log. It only
// has to know that no later leader had committed anything when the read started. For that, it is
// enough that a majority of the voters is still not in a later term at some point after the read
// started. A later leader needs a vote from one of them, and a voter adopts a term before voting in
// it. Three kinds of voters count toward that majority:
//
//   - the leader, which checks its own term;
//   - the requesting host, which includes its term in the request. With up to three voters, a
//     voter's read therefore needs no further message;
//   - any voter that acknowledges a heartbeat sent after the read started.
//
// Each voter has at most one such heartbeat in flight, which serves all reads that started before
// it was sent.

// A ReadRequester describes the host that requested a linearizable read. Its Term must have been
// sampled on that host after the read started. The zero value stands for a read by the leader
// itself.
type ReadRequester struct {
	ID   raft.ServerID
	Term uint64
}

// A confirmation is a linearizable read that is waiting for voters to confirm this host's
// leadership.
type confirmation struct {
	number  uint64
	term    uint64
	voters  []raft.ServerID // voters that have not confirmed yet
	missing int             // how many more confirmations are needed
	done    func(error)
}

// confirmations tracks the leader's pending linearizable reads.
type confirmations struct {
	mu        sync.Mutex
	last      uint64 // number of the newest confirmation
	waiting   []*confirmation
	isProbing map[raft.ServerID]bool // voters for which probeVoter is running
}

// LastCommand returns the index of the last raft.LogCommand entry that this host has stored. It
// returns 0 if that entry is not from the given term.
//
// A linearizable read must wait for that entry, because another voter may have applied it before
// the leader (see deciding_voter.go).
func (r *Raft) LastCommand(term uint64) uint64 {
	if last := r.trans.log.lastCommand.Load(); last != nil && last.term == term {
		return last.index
	}
	return 0
}

// ConfirmLeader checks that this host is still the leader, as a linearizable read requires. It
// passes the result to the callback, which must return quickly and may run before ConfirmLeader
// returns. A nil error means that no newer leader had been elected when the call started.
//
// This host must already have committed an entry in the given term. Until then, its configuration
// may differ from that of a newer leader, so confirmation by a majority would prove nothing.
func (r *Raft) ConfirmLeader(term uint64, asker ReadRequester, done func(error)) {
	servers := r.trans.book.Configured()
	if !r.trans.isLeaderIn(term) || asker.Term > term {
		done(raft.ErrNotLeader)
		return
	}

	c, voters := &confirmation{term: term, done: done}, 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if s.ID != asker.ID && string(s.ID) != r.trans.book.Self {
			c.voters = append(c.voters, s.ID)
		}
	}
	c.missing = voters/2 + 1 - (voters - len(c.voters))
	if c.missing <= 0 {
		done(nil)
		return
	}

	cs := &r.confirmations
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.last++
	c.number, cs.waiting = cs.last, append(cs.waiting, c)
	for _, id := range c.voters {
		if !cs.isProbing[id] {
			cs.isProbing[id] = true
			go r.probeVoter(id)
		}
	}
}

var errVotersChanged = errors.New("the voters have changed during the read")

// probeVoter sends heartbeats to a voter for as long as any linearizable read is waiting for that
// voter's confirmation.
func (r *Raft) probeVoter(id raft.ServerID) {
	for pause := minSendPause; ; {
		upTo, term := r.confirmations.newestPendingFor(id)
		if upTo == 0 {
			return
		}

		var resp raft.AppendEntriesResponse
		err := r.trans.sendPart(id, "", &raft.AppendEntriesRequest{RPCHeader: r.trans.header(), Term: term}, &resp)
		if err == nil && resp.Success && resp.Term == term {
			r.confirmations.complete(term, nil, func(c *confirmation) bool { return c.number <= upTo && c.confirm(id) })
			pause = minSendPause
		} else if !r.trans.isLeaderIn(term) || !r.trans.pause(pause) {
			r.confirmations.complete(term, raft.ErrLeadershipLost, func(*confirmation) bool { return true })
		} else if !hasVote(r.trans.book.Configured(), id) { // it may have left, and never respond
			r.confirmations.complete(term, errVotersChanged, func(c *confirmation) bool { return slices.Contains(c.voters, id) })
		} else {
			pause = min(2*pause, maxSendPause)
		}
	}
}

// newestPendingFor returns the sequence number and term of the newest linearizable read that is
// waiting for the given voter's confirmation. If there is none, it returns 0, and the calling
// probeVoter goroutine must exit. The next read will start a new one.
func (cs *confirmations) newestPendingFor(id raft.ServerID) (number, term uint64) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, c := range slices.Backward(cs.waiting) {
		if slices.Contains(c.voters, id) {
			return c.number, c.term
		}
	}
	delete(cs.isProbing, id)
	return 0, 0
}

// complete finishes pending linearizable reads with the given outcome. It finishes a read only if
// the read belongs to the given term and satisfies the isOver predicate.
func (cs *confirmations) complete(term uint64, outcome error, isOver func(*confirmation) bool) {
	var over []*confirmation
	cs.mu.Lock()
	cs.waiting = slices.DeleteFunc(cs.waiting, func(c *confirmation) bool {
		if c.term != term || !isOver(c) {
			return false
		}
		over = append(over, c)
		return true
	})
	cs.mu.Unlock()

	for _, c := range over {
		c.done(outcome)
	}
}

// confirm counts a voter's confirmation of this host's leadership, and reports whether a majority
// has now confirmed it for this read.
func (c *confirmation) confirm(id raft.ServerID) bool {
	if i := slices.Index(c.voters, id); i >= 0 {
		c.voters, c.missing = slices.Delete(c.voters, i, i+1), c.missing-1
	}
	return c.missing == 0
}
