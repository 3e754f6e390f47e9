package raftadapter

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// A leader can tell a read how far the log has come, and write nothing for that. It must know that
// no later leader had committed anything when the read began. So a majority of the voters must be
// in no later term at some moment after that. A later leader needs the vote of one of them, and a
// voter takes a term before it votes in it. Three kinds of voters count:
//
//   - the leader, which looks at its own term;
//   - the host that asks, which sends its term along. With up to three voters, a read of a voter
//     thus needs no further message;
//   - a voter that answers a heartbeat which was sent after the read began.
//
// Each voter has one heartbeat in flight, which serves all reads that began before it.

// An Asker is a host with the term that it was in after a read began. The zero value is no host.
type ReadRequester struct {
	ID   raft.ServerID
	Term uint64
}

// A confirmation is a read that waits for voters.
type confirmation struct {
	number  uint64
	term    uint64
	voters  []raft.ServerID // that have not confirmed it
	missing int             // so many of them must
	done    func(error)
}

// confirmations are those of a leader.
type confirmations struct {
	mu        sync.Mutex
	last      uint64 // the number of the newest
	waiting   []*confirmation
	isProbing map[raft.ServerID]bool // a goroutine asks this voter
}

// LastCommand returns the last entry with commands that this host has stored, if that is of the
// given term, and otherwise 0. A deciding voter may apply it before the leader does.
func (r *Raft) LastCommand(term uint64) uint64 {
	if last := r.trans.log.lastCommand.Load(); last != nil && last.term == term {
		return last.index
	}
	return 0
}

// ConfirmLeader calls done with nil if no leader after the given term had been elected when
// ConfirmLeader was called. This host must have committed an entry of that term: before that, its
// configuration may be one that no later leader knows. done must be quick, and may be called at
// once.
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

// probeVoter sends heartbeats to a voter for as long as a read waits for it.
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
		} else {
			pause = min(2*pause, maxSendPause)
		}
	}
}

// newestPendingFor returns the newest read that waits for a voter, with its term. If there is none, it
// returns 0, and the caller asks that voter no more.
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

// complete ends those reads of a term for which isOver returns true.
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

// confirm counts a voter, and reports whether there is a majority.
func (c *confirmation) confirm(id raft.ServerID) bool {
	if i := slices.Index(c.voters, id); i >= 0 {
		c.voters, c.missing = slices.Delete(c.voters, i, i+1), c.missing-1
	}
	return c.missing == 0
}
