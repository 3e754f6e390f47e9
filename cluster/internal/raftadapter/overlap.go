package raftadapter

import (
	"math"

	"github.com/hashicorp/raft"
)

// Raft appends a leader's entries if the preceding entry has the same term in both logs. After a
// voter's disk was rolled back, two histories can share a term, so the follower would apply the
// leader's history on top of its own. A leader therefore also sends that preceding entry, the
// overlap, and the follower compares its contents (contradiction.go). Pipelines need no overlap,
// because raft starts one only after a single message has succeeded.

// demandOverlap makes the leader resend one earlier entry before it overwrites any of this host's
// entries. Comparing that entry's contents can reveal diverged logs, which raft would miss because
// it compares only terms.
//
// The result is the message to pass to raft, normally r itself. If the first entry of r would
// overwrite one of this host's, r has no earlier entry to compare. The result is then a substitute
// that raft will reject, which makes the leader step back by one entry. The leader cannot step back
// if it has compacted that entry, so r is let through if it arrives again.
func (t *Transport) demandOverlap(r *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	if len(r.Entries) == 0 || r.PrevLogEntry == 0 {
		return r
	}
	demand := entryID{r.PrevLogEntry, r.Term}
	mayOverwrite := r.PrevLogEntry < t.raft().LastIndex()
	if !mayOverwrite || demand == t.lastDemand {
		return r
	}

	var own raft.Log
	first := r.Entries[0]
	if t.log.cache.GetLog(first.Index, &own) != nil || own.Term == first.Term {
		return r
	}
	t.lastDemand = demand

	// Raft must reject this message, because the leader would take a success to mean that r is
	// stored. Raft may still be appending an earlier message, so only an index that no log can have
	// is certain to be rejected.
	return &raft.AppendEntriesRequest{RPCHeader: r.RPCHeader, Term: r.Term, PrevLogEntry: math.MaxUint64, PrevLogTerm: r.Term}
}

// maxOverlap is the size in bytes of the largest overlap that is added to a message. A larger one is
// sent separately, so that it does not burden every part of a request, and every retry.
const maxOverlap = 16 << 10

// sendLargeOverlap sends the entry that precedes req's entries, if it exceeds maxOverlap.
func (t *Transport) sendLargeOverlap(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest) error {
	if len(req.Entries) == 0 {
		return nil
	}
	overlap := t.overlapOf(id, req)
	if overlap == nil || len(overlap.Entries[0].Data) <= maxOverlap {
		return nil
	}
	// The response is of no use: a follower that finds a contradiction accepts nothing more, and one
	// whose log does not match rejects req too.
	return t.sendUntilAnswered(id, at, overlap, new(raft.AppendEntriesResponse))
}

// sendWithOverlap sends req outside the pipeline. If possible, it adds the overlap to the message.
func (t *Transport) sendWithOverlap(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	if longer := t.overlapOf(id, req); longer != nil && len(longer.Entries[0].Data) <= maxOverlap {
		longer.Entries = append(longer.Entries, req.Entries...)
		req = longer
	}
	return t.NetworkTransport.AppendEntries(id, at, req, resp)
}

// overlapOf returns a copy of req that carries only the entry before req's entries. It returns nil
// if that entry cannot be sent. It also returns nil for an empty request whose previous entry is
// from the current term.
func (t *Transport) overlapOf(to raft.ServerID, req *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	if req.PrevLogEntry <= 1 || (len(req.Entries) == 0 && req.PrevLogTerm == req.Term) {
		return nil
	}

	var previous, before raft.Log
	if t.log.cache.GetLog(req.PrevLogEntry, &previous) != nil || t.log.cache.GetLog(req.PrevLogEntry-1, &before) != nil {
		return nil
	}
	overlap := *req
	overlap.PrevLogEntry = before.Index
	overlap.PrevLogTerm = before.Term
	overlap.Entries = []*raft.Log{&previous}

	// If we are no longer the leader, our successor may have overwritten the entries that we just read.
	if t.takesVoteEarly(to, &overlap) || !t.isLeaderIn(req.Term) {
		return nil
	}
	return &overlap
}

// isOverlapCompacted reports whether req starts so early in this host's log that overlapOf
// must fail, and a snapshot can be sent instead. A diverged follower whose log ends right there
// would have nothing to compare, and would apply req on top of its own history.
func (t *Transport) isOverlapCompacted(req *raft.AppendEntriesRequest) bool {
	if len(req.Entries) == 0 || req.PrevLogEntry <= 1 {
		return false
	}
	var before raft.Log
	if t.log.cache.GetLog(req.PrevLogEntry-1, &before) == nil {
		return false
	}
	// Without this check, a follower that has just installed the snapshot would get it again.
	return req.PrevLogEntry < entryInStats(t.raft().Stats(), "last_snapshot").index
}

// stepBackToSnapshot makes it look as if the follower had rejected req. Raft then steps back to an
// entry that is compacted, and sends its snapshot. Raft counts any response as contact with the
// follower, so the response comes from a real heartbeat.
func (t *Transport) stepBackToSnapshot(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: req.RPCHeader, Term: req.Term}
	if err := t.sendPart(id, at, heartbeat, resp); err != nil {
		return err
	}
	resp.Success = false
	resp.NoRetryBackoff = true
	return nil
}
