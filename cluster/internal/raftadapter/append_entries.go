package raftadapter

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// raft puts up to MaxAppendEntries entries into one message, whatever their size. The transport
// splits it into messages of MessageBytes, each with an answer of its own. So a broken connection
// costs no more than one of them, a follower applies the first entries while the others are on
// their way, and a leader that was replaced learns it in between.

// limitCommit returns the message with a commit index of at most the last entry that the message
// vouches for (lastIndex). A leader reads its log and its commit index at different moments, so it
// may have committed more than it sends. A follower (raft v1.8.0) then takes all its own entries up
// to that index for committed. If the follower was the leader before, one of these can be an entry
// that no other host has. It would apply that entry, and its state would differ from that of the
// others for good.
func limitCommit(r *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	last := lastIndex(r)
	if r.LeaderCommitIndex <= last {
		return r
	}
	limited := *r
	limited.LeaderCommitIndex = last
	return &limited
}

// skipCommitted returns a message without the entries that this host knows to be committed. If the
// entry before the rest is committed, the message names none. checkHistory has compared them. raft
// would look for them in its log, where a snapshot may have replaced them, and would refuse the
// message again and again.
func skipCommitted(r *raft.AppendEntriesRequest, committed uint64) *raft.AppendEntriesRequest {
	if r.PrevLogEntry > committed {
		return r
	}
	rest := *dropEntries(r, committed)
	rest.PrevLogEntry, rest.PrevLogTerm = 0, 0
	return &rest
}

var (
	errDiskHangs  = errors.New("this host's disk does not respond; another host must lead")
	errDeposed    = errors.New("there is a later term")
	errNotWritten = errors.New("the follower cannot write its log")
)

// The pause between two attempts to send entries grows from minSendPause to maxSendPause.
const (
	minSendPause = 5 * time.Millisecond
	maxSendPause = 250 * time.Millisecond
)

// AppendEntries sends a message and waits until its entries are in the follower's log. If only the
// first of them arrive, or the others would be late, it cuts req.Entries down to these and returns
// no error. raft then sends the others, or a snapshot if that has replaced them.
//
// It repeats a message with entries until the follower answers, or is no follower of this host any
// more. After an error raft would wait for the next entry, and then for up to ten seconds. Nothing
// would be committed in that time if the majority needs this follower.
func (t *Transport) AppendEntries(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	for pause := minSendPause; ; pause = min(2*pause, maxSendPause) {
		err := t.sendParts(id, at, req, resp)
		if err == nil || len(req.Entries) == 0 || !t.pause(pause) || !t.isLeaderIn(req.Term) || !t.book.isConfigured(id) {
			return err
		}
		// a snapshot can make room for it, of the entries that it knows to be committed
		if errors.Is(err, errNotWritten) {
			empty := *req
			empty.Entries, empty.LeaderCommitIndex = nil, t.raft().CommitIndex()
			_ = t.sendPart(id, at, &empty, resp) // the next attempt has the same error
		}
	}
}

// sendParts is one attempt of AppendEntries.
func (t *Transport) sendParts(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	start := time.Now()
	part, rest := splitMessage(req)
	err := t.sendPart(id, at, part, resp)
	for sent := len(part.Entries); len(rest) > 0 && err == nil && resp.Success; sent += len(part.Entries) {
		part, rest = splitMessage(nextMessage(part, rest))
		var next raft.AppendEntriesResponse
		if time.Since(start) > t.config.Timeout || t.sendPart(id, at, part, &next) != nil || !next.Success && next.Term <= req.Term {
			req.Entries = req.Entries[:sent]
			return nil
		}
		*resp = next
	}
	return err
}

// sendPart sends one message.
func (t *Transport) sendPart(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	if err := t.awaitSendable(id, req); err != nil {
		return err
	}
	if err := t.sendWithOverlap(id, at, t.withCommit(id, req), resp); err != nil {
		return err
	}
	switch {
	case resp.Term > req.Term:
		return t.adoptTerm(resp.Term)
	case !resp.Success && !resp.NoRetryBackoff && len(req.Entries) > 0:
		// raft would go back in the log, until it sends a snapshot
		return errNotWritten
	}
	return nil
}

// adoptTerm makes this host a follower in the later term that an answer names. raft ignores the
// term in the answer to a heartbeat, and after other answers it steps down but keeps its own. A
// spare that is many terms ahead would then depose one leader after the other.
func (t *Transport) adoptTerm(term uint64) error {
	if err := t.checkTerm(term); err != nil {
		return err
	}
	if term > t.raft().CurrentTerm() {
		// else the next answer repeats this
		_, _ = t.InjectRequest(emptyRequest(term), heartbeatWait)
	}
	return nil
}

// awaitSendable returns when a message may be sent, or returns the reason why it must not.
func (t *Transport) awaitSendable(to raft.ServerID, req *raft.AppendEntriesRequest) error {
	for pause := time.Millisecond; t.takesVoteEarly(to, req); pause = min(2*pause, maxSendPause) {
		if !t.pause(pause) || !t.isLeaderIn(req.Term) {
			return errDeposed
		}
	}
	switch {
	case t.raft().CurrentTerm() > req.Term:
		// raft may have read the entries while another leader replaced them
		return errDeposed
	case t.log.hangs(): // raft would go on with heartbeats, and the others would elect no leader
		return errDiskHangs
	}
	return nil
}

// takesVoteEarly reports whether a message takes the vote of its receiver by a configuration that
// is not committed yet. Such a message must wait for that commit, which does not need this
// receiver. If the message were sent and the leader then failed, the other hosts might need the
// receiver's vote. The receiver would refuse its vote, since its log is longer. Nor could it become
// the leader, since raft never lets a host without a vote stand for election.
func (t *Transport) takesVoteEarly(to raft.ServerID, req *raft.AppendEntriesRequest) bool {
	for _, l := range slices.Backward(req.Entries) {
		if l == nil || !isConfiguration(l) {
			continue
		}
		// A configuration of an earlier term may have a successor that gives the vote back.
		return l.Index > t.raft().CommitIndex() && !hasVote(raft.DecodeConfiguration(l.Data).Servers, to) &&
			(l.Term == req.Term || !hasVote(t.book.Configured(), to))
	}
	return false
}

// splitMessage returns the message with as many of its entries as fit, at least one, and the other
// entries.
func splitMessage(req *raft.AppendEntriesRequest) (part *raft.AppendEntriesRequest, rest []*raft.Log) {
	bytes := 0
	for i, l := range req.Entries {
		if l != nil {
			bytes += len(l.Data)
		}
		if i > 0 && bytes > MessageBytes {
			cut := *req
			cut.Entries = req.Entries[:i]
			return &cut, req.Entries[i:]
		}
	}
	return req, nil
}

// nextMessage returns the message with the entries that follow those of the message before.
func nextMessage(before *raft.AppendEntriesRequest, entries []*raft.Log) *raft.AppendEntriesRequest {
	req, last := *before, before.Entries[len(before.Entries)-1]
	req.PrevLogEntry, req.PrevLogTerm, req.Entries = last.Index, last.Term, entries
	return &req
}

// lastIndex returns the last entry that a message vouches for: the last one in it or, without
// entries, the one before.
func lastIndex(r *raft.AppendEntriesRequest) uint64 { return r.PrevLogEntry + uint64(len(r.Entries)) }
