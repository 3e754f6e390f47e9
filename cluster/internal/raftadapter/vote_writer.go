package raftadapter

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
)

// voteWriter is the stable store that raft sees. It stores a new term together with the vote that
// raft is about to cast in it. Raft would write one after the other, which doubles the time that an
// election spends waiting for disks.
//
// The vote thus becomes durable before raft has decided on it, and after a crash raft would grant
// it without any check. So it must be a vote that Raft's rules permit. It is the first in its term,
// because the term is new, and it goes either to this host or to a candidate that asked for it with
// a log that is at least as up to date as this host's.
//
// voteWriter also times the writes, so that a stuck one counts as a hung disk. Raft cannot append
// entries during such a write, so this host must stop acknowledging heartbeats. Otherwise the
// leader could believe that it still had a quorum, and stay in office while unable to commit.
//
// Only raft's main goroutine uses it, once raft has started.
type voteWriter struct {
	*storage.VoteStore
	trans   *Transport
	request raft.RequestVoteRequest // the last one that raft has started to handle
}

// noteRequest is the filter of a raft.Observer, which raft calls before it handles a vote request.
func (w *voteWriter) noteRequest(o *raft.Observation) bool {
	if request, is := o.Data.(raft.RequestVoteRequest); is {
		w.request = request
	}
	return false
}

func (w *voteWriter) Set(key, value []byte) error {
	defer w.trans.writes.beginVote()()
	return w.VoteStore.Set(key, value)
}

func (w *voteWriter) SetUint64(key []byte, value uint64) error {
	r := w.trans.book.raft.Load() // nil while raft starts
	if r == nil || !storage.IsTermKey(key) || value <= r.CurrentTerm() {
		defer w.trans.writes.beginVote()()
		return w.VoteStore.SetUint64(key, value)
	}

	begin := w.trans.writes.beginTerm
	if r.State() == raft.Candidate {
		begin = w.trans.writes.beginCampaign
	}
	defer begin()()
	if candidate := w.predictVote(r, value); candidate != nil {
		return w.SetTermAndVote(value, candidate)
	}
	return w.VoteStore.SetUint64(key, value)
}

// predictVote returns the ID of the host that raft will vote for once it has stored the given new
// term, or nil.
func (w *voteWriter) predictVote(r *raft.Raft, term uint64) (candidate []byte) {
	if r.State() == raft.Candidate { // for a term from another host, raft becomes a follower first
		return []byte(w.trans.book.Self)
	}
	logEnd := entryID{w.request.LastLogIndex, w.request.LastLogTerm}
	if w.request.Term != term || logEnd.isBehind(lastEntry(r)) {
		return nil
	}
	return w.request.Addr // see correctVoteRequest
}

// IsVoting reports whether this host is writing a term or a vote to a disk that is not hung, or has
// just voted for itself, so that the others are about to write theirs.
func (r *Raft) IsVoting() bool { return r.trans.writes.isVoting() }

// IsAppending reports whether this host is writing entries to a disk that is not hung.
func (r *Raft) IsAppending() bool { return r.trans.writes.isAppending() }

// AwaitIdle waits until raft has stored whatever it is writing, and has acted on it. It gives up
// once the disk counts as hung.
func (r *Raft) AwaitIdle() {
	// Raft ignores a request with term 0, but responds only when it is done with its other work.
	_, _ = r.trans.InjectRequest(emptyRequest(0), r.trans.writes.voteLimit())
}

// SyncTime returns about how long a sync takes on this host's disk, going by raft's latest writes.
// Any wait that includes syncs must be extended by a multiple of it.
func (r *Raft) SyncTime() time.Duration { return r.trans.writes.syncTime() }
