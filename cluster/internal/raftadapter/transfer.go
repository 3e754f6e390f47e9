package raftadapter

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
)

// We never use raft's own leadership transfer. It may choose a voter that is down, and then reject
// all proposals for seconds. It may also never finish, in which case the host rejects all proposals
// whenever it is the leader again. This file performs the same steps, with a timeout that the
// caller chooses.

// transferSyncs is how many syncs in a row it takes until the leader hears from its successor: those
// that find the successor, and those for its vote.
const transferSyncs = writerSyncs + storage.StoreSyncs

// ApplyLog proposes an entry. It fails while a leadership transfer is in progress. The caller must
// wait for the futures in the order of their entries (see batcher).
func (r *Raft) ApplyLog(entry raft.Log) raft.ApplyFuture {
	if r.isTransferring.Load() {
		return refusedFuture{raft.ErrLeadershipTransferInProgress}
	}
	return r.batcher.apply(entry)
}

// refusedFuture is the future of an entry that was not passed to raft.
type refusedFuture struct{ err error }

func (f refusedFuture) Error() error { return f.err }
func (refusedFuture) Index() uint64  { return 0 }
func (refusedFuture) Response() any  { return nil }

// LeadershipTransfer transfers leadership to the first other voter that catches up with the log, by
// making that voter start an election. It returns nil once this host has stepped down, or an error
// if that takes longer than limit, plus the time for transferSyncs.
func (r *Raft) LeadershipTransfer(limit time.Duration) error {
	var voters []raft.ServerID
	for _, s := range r.trans.book.Configured() {
		if s.Suffrage == raft.Voter && string(s.ID) != r.trans.book.Self {
			voters = append(voters, s.ID)
		}
	}
	return r.LeadershipTransferToServer(limit, voters...)
}

// LeadershipTransferToServer transfers leadership to whichever of the given voters catches up with
// the log first. It returns nil once this host has stepped down, or an error if that takes longer
// than limit, plus the time for transferSyncs.
func (r *Raft) LeadershipTransferToServer(limit time.Duration, voters ...raft.ServerID) error {
	term, leads := leaderTerm(r.Raft)
	if !leads {
		return raft.ErrNotLeader
	}
	if r.isTransferring.Swap(true) {
		return raft.ErrLeadershipTransferInProgress
	}
	defer r.isTransferring.Store(false)

	return r.awaitStepDown(term, limit, func(ctx context.Context) { r.runTransfer(ctx, term, voters) })
}

// awaitStepDown runs transfer in the background, and waits until this host has stopped leading in
// the given term. It returns an error if that takes longer than limit, plus the time for
// transferSyncs. No host can renew its session meanwhile, so a single slow append does not extend
// the wait.
func (r *Raft) awaitStepDown(term uint64, limit time.Duration, transfer func(context.Context)) error {
	limit += transferSyncs * r.trans.writes.steadySyncTime()
	ctx, cancel := context.WithTimeout(r.trans.running, limit)
	defer cancel()
	changes := make(chan raft.Observation, 1)
	observer := raft.NewObserver(changes, false, func(o *raft.Observation) bool { _, is := o.Data.(raft.RaftState); return is })
	r.RegisterObserver(observer)
	defer r.DeregisterObserver(observer)

	go transfer(ctx)
	for r.trans.isLeaderIn(term) {
		select {
		case <-changes:
		case <-ctx.Done():
			return fmt.Errorf("no other voter has taken over within %v", limit)
		}
	}
	return nil
}

// runTransfer waits until one of the given voters has caught up with the log, and tells it to start
// an election.
func (r *Raft) runTransfer(ctx context.Context, term uint64, voters []raft.ServerID) {
	r.batcher.flush() // entries that were accepted before the transfer are committed before it
	for id := range r.findWriters(ctx, term, voters) {
		if r.requestElection(id) == nil {
			return
		}
	}
}

// requestElection tells a voter to start an election. The voter responds before it stores its vote.
func (r *Raft) requestElection(id raft.ServerID) error {
	req := &raft.TimeoutNowRequest{RPCHeader: r.trans.header()}
	return retryStaleConn(func() error { return r.trans.TimeoutNow(id, "", req, new(raft.TimeoutNowResponse)) })
}

// checkTransfer returns an error unless this host should obey a TimeoutNow request and start an
// election. The request carries no term, so the raft library cannot tell whether it is stale.
// Without this check, even a leader or a demoted voter would obey it.
func (t *Transport) checkTransfer(r *raft.TimeoutNowRequest) error {
	if sender := string(r.ID); sender != t.book.Self && sender != string(t.Leader().ID) {
		return errors.New("the sender is not the leader of this host")
	}
	if !hasVote(t.book.Configured(), raft.ServerID(t.book.Self)) {
		return raft.ErrNotVoter
	}
	return nil
}

// StartElection makes this host a candidate immediately, and waits until it has stored its own vote
// and asked for the others. They are allowed to vote for it even if they still follow the old
// leader. The callback receives the election's term before the election starts. StartElection gives
// up, and returns false, if raft is busy with something else for longer than the time limit.
func (r *Raft) StartElection(limit time.Duration, begin func(term uint64)) (hasStarted bool) {
	// A candidate would keep waiting for votes that will not come, so make it a follower first.
	// After an election that this method started, raft steps down only for a later term, so one
	// term is skipped.
	for skipped := range uint64(2) {
		if r.Raft.State() != raft.Candidate {
			break
		}
		if _, err := r.trans.InjectRequest(emptyRequest(r.CurrentTerm()+skipped), limit+storage.StoreSyncs*r.SyncTime()); err != nil {
			return false
		}
	}

	begin(r.CurrentTerm() + 1)
	if _, err := r.trans.InjectRequest(&raft.TimeoutNowRequest{RPCHeader: r.trans.header()}, limit); err != nil {
		return false
	}
	r.AwaitIdle()
	return true
}
