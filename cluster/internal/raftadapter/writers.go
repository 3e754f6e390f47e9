package raftadapter

import (
	"context"
	"iter"
	"time"

	"github.com/hashicorp/raft"
)

// Raft does not tell the leader which followers are currently storing its entries. A leadership
// transfer needs to know, and so does a change of voters: raft applies any change immediately, even
// one that leaves the working hosts in a minority. No entry could then be committed, not even one
// that undoes the change.

// writerSyncs is how many syncs in a row findWriters may need: the leader and then a follower store
// its entry, each after the append that it is busy with.
const writerSyncs = 4

// AwaitWriters checks that enough followers are currently able to store entries. It appends an
// empty entry to the log, and waits for the given followers to store it. It reports whether the
// required number of them did so within the time limit, plus the time for writerSyncs.
func (r *Raft) AwaitWriters(count int, followers []raft.ServerID, limit time.Duration) bool {
	if count <= 0 {
		return true
	}
	term, leads := leaderTerm(r.Raft)
	if !leads {
		return false
	}
	ctx, cancel := context.WithTimeout(r.trans.running, limit+writerSyncs*r.SyncTime())
	defer cancel()
	for range r.findWriters(ctx, term, followers) {
		count--
		if count == 0 {
			return true
		}
	}
	return false
}

// findWriters finds out which of the given followers are currently able to store entries. It
// appends an empty entry to the log, and yields each follower as soon as it has stored that entry.
// The sequence ends when ctx is done.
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

// awaitAccepted resends req until the follower accepts it or ctx is done, and reports whether it
// was accepted.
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
