package raftadapter

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// raft's own transfer of the leadership is never used. It may choose a voter that is down, and then
// refuses all proposals for seconds. It may also never end, and a later leadership of the host then
// refuses them for good. This file makes the same steps, within a time that the caller chooses.

// ApplyLog proposes an entry. It fails while the leadership is being transferred.
func (r *Raft) ApplyLog(entry raft.Log) raft.ApplyFuture {
	if r.isTransferring.Load() {
		return refusedFuture{}
	}
	return r.Raft.ApplyLog(entry, 0)
}

type refusedFuture struct{}

func (refusedFuture) Error() error  { return raft.ErrLeadershipTransferInProgress }
func (refusedFuture) Index() uint64 { return 0 }
func (refusedFuture) Response() any { return nil }

// LeadershipTransfer makes the first other voter that has the whole log start an election. It
// returns nil once this host has stepped down.
func (r *Raft) LeadershipTransfer(limit time.Duration) error {
	var voters []raft.ServerID
	for _, s := range r.trans.book.Configured() {
		if s.Suffrage == raft.Voter && string(s.ID) != r.trans.book.Self {
			voters = append(voters, s.ID)
		}
	}
	return r.LeadershipTransferToServer(limit, voters...)
}

// LeadershipTransferToServer is LeadershipTransfer to one of some voters.
func (r *Raft) LeadershipTransferToServer(limit time.Duration, voters ...raft.ServerID) error {
	term, leads := leaderTerm(r.Raft)
	if !leads {
		return raft.ErrNotLeader
	}
	if r.isTransferring.Swap(true) {
		return raft.ErrLeadershipTransferInProgress
	}
	defer r.isTransferring.Store(false)
	ctx, cancel := context.WithTimeout(r.trans.running, limit)
	defer cancel()
	changes := make(chan raft.Observation, 1)
	observer := raft.NewObserver(changes, false, func(o *raft.Observation) bool { _, is := o.Data.(raft.RaftState); return is })
	r.RegisterObserver(observer)
	defer r.DeregisterObserver(observer)
	go r.runTransfer(ctx, term, voters)
	for r.trans.isLeaderIn(term) {
		select {
		case <-changes:
		case <-ctx.Done():
			return fmt.Errorf("no other voter has taken over within %v", limit)
		}
	}
	return nil
}

// runTransfer tells the first of the voters that has the whole log to start an election.
func (r *Raft) runTransfer(ctx context.Context, term uint64, voters []raft.ServerID) {
	req := &raft.TimeoutNowRequest{RPCHeader: r.trans.header()}
	for id := range r.findWriters(ctx, term, voters) {
		if retryStaleConn(func() error { return r.trans.TimeoutNow(id, "", req, new(raft.TimeoutNowResponse)) }) == nil {
			return
		}
	}
}

// checkTransfer returns an error unless this host may start the election that a request asks for.
// The request has no term, and raft would obey it however late it is, even as the leader or after
// it has lost its vote.
func (t *Transport) checkTransfer(r *raft.TimeoutNowRequest) error {
	if sender := string(r.ID); sender != t.book.Self && sender != string(t.Leader().ID) {
		return errors.New("the sender is not the leader of this host")
	}
	if !hasVote(t.book.Configured(), raft.ServerID(t.book.Self)) {
		return raft.ErrNotVoter
	}
	return nil
}

// StartElection makes this host a candidate at once, and makes the others vote although their raft
// may still count on the old leader. begin gets the term of the election before. StartElection
// gives up if raft is busy for longer than the limit.
func (r *Raft) StartElection(limit time.Duration, begin func(term uint64)) {
	// A candidate would continue to wait for votes that it does not get. So it becomes a follower
	// first. After an election that this method started, raft does that only for a later term, and
	// then skips one term.
	if r.Raft.State() == raft.Candidate {
		if _, err := r.trans.InjectRequest(emptyRequest(r.CurrentTerm()+1), limit); err != nil {
			return
		}
	}
	begin(r.CurrentTerm() + 1)
	// the caller tries again
	_, _ = r.trans.InjectRequest(&raft.TimeoutNowRequest{RPCHeader: r.trans.header()}, limit)
}
