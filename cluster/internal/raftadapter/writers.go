package raftadapter

import (
	"context"
	"iter"
	"time"

	"github.com/hashicorp/raft"
)

// raft does not tell a leader which followers get its entries at present. A transfer must know
// that, and so must a change of the voters: raft makes any change at once, also one after which the
// hosts that work are no majority. No entry could then be committed, not even the way back.

// AwaitWriters reports whether so many of some followers store a new entry of this leader within
// the limit.
func (r *Raft) AwaitWriters(count int, followers []raft.ServerID, limit time.Duration) bool {
	if count <= 0 {
		return true
	}
	term, leads := leaderTerm(r.Raft)
	if !leads {
		return false
	}
	ctx, cancel := context.WithTimeout(r.trans.running, limit)
	defer cancel()
	for range r.findWriters(ctx, term, followers) {
		count--
		if count == 0 {
			return true
		}
	}
	return false
}

// findWriters appends an empty entry, and yields each of some followers when it has stored that. It
// ends with the context.
func (r *Raft) findWriters(ctx context.Context, term uint64, followers []raft.ServerID) iter.Seq[raft.ServerID] {
	found := make(chan raft.ServerID, len(followers))
	go func() {
		barrier := r.Barrier(0)
		if r.Await(barrier) != nil {
			return
		}
		probe := &raft.AppendEntriesRequest{
			RPCHeader: r.trans.header(), Term: term, PrevLogEntry: barrier.(raft.IndexFuture).Index(), PrevLogTerm: term,
		}
		for _, id := range followers {
			go func() {
				if r.trans.awaitAccepted(ctx, id, probe) {
					found <- id
				}
			}()
		}
	}()
	return func(yield func(raft.ServerID) bool) {
		for {
			select {
			case id := <-found:
				if ctx.Err() != nil || !yield(id) {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}
}

// awaitAccepted repeats a message until a follower accepts it, and reports whether it has.
func (t *Transport) awaitAccepted(ctx context.Context, id raft.ServerID, req *raft.AppendEntriesRequest) bool {
	for pause := time.Millisecond; ctx.Err() == nil; pause = min(2*pause, maxHintPause) {
		var resp raft.AppendEntriesResponse
		if t.sendPart(id, "", req, &resp) == nil && resp.Success {
			return true
		}
		t.pause(pause)
	}
	return false
}
