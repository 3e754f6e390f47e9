package raftadapter

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// Raft puts up to MaxAppendEntries entries into one message, regardless of their size. The
// transport splits it into messages of at most MessageBytes, each with its own response. As a
// result, a broken connection loses at most one of them, a follower can apply the first entries
// while the rest are in transit, and a deposed leader finds out between messages.

// limitCommit returns r with its commit index capped at the last entry that r carries or refers to.
//
// A leader reads its log and its commit index at different times, so the commit index can be beyond
// a message's entries. Without the cap, a follower (in raft v1.8.0) would commit its own entries up
// to that index. A former leader might then apply an entry that no other host has, and its state
// would diverge permanently.
func limitCommit(r *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	last := lastIndex(r)
	if r.LeaderCommitIndex <= last {
		return r
	}
	limited := *r
	limited.LeaderCommitIndex = last
	return &limited
}

// skipCommitted returns r without the entries that this host knows to be committed. It also clears
// PrevLogEntry and PrevLogTerm if they would refer to a committed entry.
//
// Raft would look all of these entries up in its log, and would reject the message forever if they
// had been compacted. Skipping them is safe, because checkHistory has already compared them with
// this host's history.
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
	errDeposed    = errors.New("this host's term as the leader is over")
	errNotWritten = errors.New("the follower cannot write its log")
)

// The delay between attempts to send entries grows from minSendPause to maxSendPause.
const (
	minSendPause = 5 * time.Millisecond
	maxSendPause = 250 * time.Millisecond
)

// AppendEntries sends a request and waits until the follower has stored its entries. A large
// request is sent in parts. If a part after the first fails, or time runs out between parts,
// AppendEntries truncates req.Entries to the entries that were stored and returns nil. Raft then
// sends the remaining entries, or a snapshot if they have been compacted.
//
// A request with entries is retried until the follower responds or is no longer this host's
// follower. If the error were returned to raft instead, raft would wait for the next entry and then
// back off for up to ten seconds. Nothing would commit during that time if the quorum needs this
// follower.
func (t *Transport) AppendEntries(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	if err := t.sendLargeOverlap(id, at, req); err != nil {
		return err
	}
	return t.sendUntilAnswered(id, at, req, resp)
}

// sendUntilAnswered sends req, and retries as described at AppendEntries.
func (t *Transport) sendUntilAnswered(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	for pause := minSendPause; ; pause = min(2*pause, maxSendPause) {
		err := t.sendParts(id, at, req, resp)
		if err == nil || len(req.Entries) == 0 {
			return err
		}
		if !t.pause(pause) || !t.isLeaderIn(req.Term) || !t.book.isConfigured(id) {
			return err
		}
		// The follower's disk may be full. Tell it the commit index, so that it can free space by
		// taking a snapshot.
		if errors.Is(err, errNotWritten) {
			empty := *req
			empty.Entries = nil
			empty.LeaderCommitIndex = t.raft().CommitIndex()
			_ = t.sendPart(id, at, &empty, resp) // the next attempt reports any error
		}
	}
}

// sendParts makes one attempt to send req, split into messages of at most MessageBytes.
func (t *Transport) sendParts(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	if t.isOverlapCompacted(req) {
		return t.stepBackToSnapshot(id, at, req, resp)
	}

	start := time.Now()
	part, rest := splitMessage(req)
	err := t.sendPart(id, at, part, resp)
	for sent := len(part.Entries); len(rest) > 0 && err == nil && resp.Success; sent += len(part.Entries) {
		part, rest = splitMessage(nextMessage(part, rest))
		var next raft.AppendEntriesResponse
		isLate := time.Since(start) > t.config.Timeout
		if isLate || t.sendPart(id, at, part, &next) != nil || isRejectedInTerm(&next, req.Term) {
			req.Entries = req.Entries[:sent]
			return nil
		}
		*resp = next
	}
	return err
}

// isRejectedInTerm reports whether the follower rejected a message without reporting a later term.
func isRejectedInTerm(resp *raft.AppendEntriesResponse, term uint64) bool {
	return !resp.Success && resp.Term <= term
}

// sendPart sends a single message and interprets the response.
func (t *Transport) sendPart(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	if err := t.awaitSendable(id, req); err != nil {
		return err
	}
	start := time.Now()
	if err := t.sendWithOverlap(id, at, t.withCommit(id, req), resp); err != nil {
		return err
	}
	if len(req.Entries) == 0 {
		t.batching.noteRoundTrip(id, time.Since(start))
	}
	switch {
	case resp.Term > req.Term:
		return t.adoptTerm(resp.Term)
	case !resp.Success && !resp.NoRetryBackoff && len(req.Entries) > 0:
		// Raft would treat this as a log mismatch, and step back until it had to send a snapshot.
		return errNotWritten
	}
	return nil
}

// adoptTerm makes this host a follower in the given term. It is called when a response shows that
// another host's term is later than ours.
//
// The raft library does not adopt such a term. It ignores the term in heartbeat responses, and
// merely steps down after other responses. The cluster would thus catch up by only one term per
// election, and a spare that is many terms ahead would depose one leader after another.
func (t *Transport) adoptTerm(term uint64) error {
	if err := t.checkTerm(term); err != nil {
		return err
	}
	if term > t.raft().CurrentTerm() {
		// If this fails, the next response triggers another attempt.
		_, _ = t.InjectRequest(emptyRequest(term), heartbeatWait)
	}
	return nil
}

// awaitSendable blocks until req may be sent to the follower, or returns the reason why it must not
// be sent.
func (t *Transport) awaitSendable(to raft.ServerID, req *raft.AppendEntriesRequest) error {
	for pause := time.Millisecond; t.takesVoteEarly(to, req); pause = min(2*pause, maxSendPause) {
		if !t.pause(pause) || !t.isLeaderIn(req.Term) {
			return errDeposed
		}
	}
	isHeartbeat := len(req.Entries) == 0 && req.PrevLogEntry == 0
	switch {
	case t.raft().CurrentTerm() > req.Term:
		// Raft may have read the entries while a new leader was overwriting them.
		return errDeposed
	case isHeartbeat && !t.isLeaderIn(req.Term):
		// Raft continues a former leader's heartbeats until its last append returns, which would
		// delay the election for as long.
		return errDeposed
	case t.log.hangs(): // otherwise heartbeats would continue and prevent an election
		return errDiskHangs
	}
	return nil
}

// takesVoteEarly reports whether req contains an uncommitted configuration that demotes or removes
// the receiver. Such a message must be held back until the configuration is committed. The commit
// does not need the receiver, which does not count toward the new majority.
//
// If the message were sent earlier and this host then failed, the election could deadlock. The
// receiver would reject any candidate that lacks the new entry, and such candidates might need its
// vote. As a nonvoter, it could not campaign either.
func (t *Transport) takesVoteEarly(to raft.ServerID, req *raft.AppendEntriesRequest) bool {
	for _, l := range slices.Backward(req.Entries) {
		if l == nil || !isConfiguration(l) {
			continue
		}
		isCommitted := l.Index <= t.raft().CommitIndex()
		if isCommitted || hasVote(raft.DecodeConfiguration(l.Data).Servers, to) {
			return false
		}
		// A configuration from an earlier term may be followed by one that promotes the host again.
		return l.Term == req.Term || !hasVote(t.book.Configured(), to)
	}
	return false
}

// splitMessage returns a message with as many of req's entries as fit in MessageBytes (at least
// one), and the remaining entries.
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

// nextMessage returns the successor of the given message, carrying the given entries. Its
// PrevLogEntry and PrevLogTerm refer to the last entry of the earlier message.
func nextMessage(before *raft.AppendEntriesRequest, entries []*raft.Log) *raft.AppendEntriesRequest {
	req := *before
	last := before.Entries[len(before.Entries)-1]
	req.PrevLogEntry = last.Index
	req.PrevLogTerm = last.Term
	req.Entries = entries
	return &req
}

// lastIndex returns the index of r's last entry, or r.PrevLogEntry if r carries no entries.
func lastIndex(r *raft.AppendEntriesRequest) uint64 { return r.PrevLogEntry + uint64(len(r.Entries)) }
