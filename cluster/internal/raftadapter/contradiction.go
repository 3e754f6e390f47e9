package raftadapter

import (
	"bytes"
	"errors"
	"fmt"
	"math"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
)

// Raft assumes that voters never lose data. A voter restored from an older disk has lost entries
// and votes, so it can help elect a leader that lacks committed entries, even in a term that
// already had a leader. A host that still has those entries would then carry on with a diverged
// history. Every message is therefore checked against what this host knows:
//
//   - Terms never decrease along a log, so the last applied entry bounds the terms of earlier and
//     later entries.
//   - An applied entry is never replaced, even after a restart (applied_index.go).
//   - Two entries with the same index and term have the same contents and append time. To give the
//     follower an entry to compare, a leader or relay that contacts it starts one entry early. A
//     leader whose log is too short for that sends a snapshot.
//   - A host that restarts without its log compares the one entry in its storage.AppliedMark.
//
// Package cluster covers the cases in which the two logs do not overlap (divergence.go).

// ErrContradiction means that a leader's or relay's log conflicts with entries that this host has
// applied or stored. After this error, the transport accepts no more entries.
var ErrContradiction = errors.New("the cluster's log contradicts this host's")

// Contradict marks this host's log as diverged, and passes err to OnContradiction. Only the first
// call has any effect.
func (t *Transport) Contradict(err error) {
	if !t.isContradicted.Swap(true) {
		t.config.OnContradiction(err)
	}
}

// checkHistory returns an ErrContradiction if r conflicts with this host's history. The caller must
// hold t.requestTurn.
func (t *Transport) checkHistory(r *raft.AppendEntriesRequest) error {
	if t.isContradicted.Load() {
		return ErrContradiction
	}
	if lastIndex(r) == 0 {
		return nil // a heartbeat
	}

	if err := t.reapply(r); err != nil {
		return err
	}

	index := t.findContradiction(r)
	if index == 0 {
		return nil
	}
	err := fmt.Errorf("%w at entry %d", ErrContradiction, index)
	t.Contradict(err)
	return err
}

// findContradiction returns the index of an entry in r that shows that the sender's log has
// diverged from this host's, or 0 if there is none. It looks only for conflicts that Raft's rules
// make impossible, such as a replacement for an entry that this host has already applied.
func (t *Transport) findContradiction(r *raft.AppendEntriesRequest) uint64 {
	// Read the applied entry before the term. A leader that was deposed before that entry was
	// committed may legitimately lack it. With the reads in this order, such a leader's message is
	// always recognized as stale.
	applied := t.lastApplied()
	if r.Term < t.raft().CurrentTerm() {
		return 0
	}

	if r.PrevLogEntry > 0 && t.hasAppliedOtherTerm(entryID{r.PrevLogEntry, r.PrevLogTerm}, applied) {
		return r.PrevLogEntry
	}

	stored, mark := t.raft().LastIndex(), t.config.Mark
	for _, l := range r.Entries {
		switch {
		case t.hasAppliedOtherTerm(entryID{l.Index, l.Term}, applied),
			l.Index <= stored && t.hasOtherContents(l),
			l.Index == mark.Index && storage.MarkOf(l) != mark:
			return l.Index
		}
	}
	return 0
}

// hasAppliedOtherTerm reports whether the term of the given entry from the leader's log conflicts
// with what this host has applied. The second argument identifies the last entry that this host has
// applied.
func (t *Transport) hasAppliedOtherTerm(entry, applied entryID) bool {
	if entry.index >= applied.index {
		return applied.excludes(entry)
	}
	var own raft.Log
	return applied.excludes(entry) || (t.log.cache.GetLog(entry.index, &own) == nil && own.Term != entry.term)
}

// excludes reports whether two log entries conflict, meaning that no log could contain both. It
// relies on the rule that terms never decrease along a log.
func (c entryID) excludes(other entryID) bool {
	isTermTooHigh := other.index <= c.index && other.term > c.term
	isTermTooLow := other.index >= c.index && other.term < c.term
	return isTermTooHigh || isTermTooLow
}

// lastApplied returns the last entry that raft has applied. If that entry is not in the log, the
// result is the last entry that the snapshot covers.
func (t *Transport) lastApplied() entryID {
	var l raft.Log
	if t.log.cache.GetLog(t.raft().AppliedIndex(), &l) == nil {
		return entryID{l.Index, l.Term}
	}
	return entryInStats(t.raft().Stats(), "last_snapshot")
}

// hasOtherContents reports whether this host's log has an entry with the same index and term as l,
// but with different contents.
func (t *Transport) hasOtherContents(l *raft.Log) bool {
	var own raft.Log
	if t.log.cache.GetLog(l.Index, &own) != nil || own.Term != l.Term {
		return false
	}
	if own.Type != l.Type || !bytes.Equal(own.Data, l.Data) {
		return true
	}
	haveTimes := !own.AppendedAt.IsZero() && !l.AppendedAt.IsZero() // relayed entries have no time
	return haveTimes && own.AppendedAt.UnixNano() != l.AppendedAt.UnixNano()
}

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

// maxOverlap limits the size in bytes of the extra entry that sendWithOverlap adds to a message.
const maxOverlap = 16 << 10

// sendWithOverlap sends req outside the pipeline. If possible, it adds the preceding log entry to
// the message. The follower compares that entry with its own copy to detect diverged logs.
func (t *Transport) sendWithOverlap(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	if longer := t.addPreviousEntry(req); longer != nil {
		// Before version 0.4, a follower rejects this if the entry before the overlap has been
		// compacted. Fall back to the original message in that case.
		if err := t.NetworkTransport.AppendEntries(id, at, longer, resp); err != nil || resp.Success || resp.LastLog != req.PrevLogEntry {
			return err
		}
	}
	return t.NetworkTransport.AppendEntries(id, at, req, resp)
}

// addPreviousEntry returns a copy of req that starts one entry earlier, so that the follower can
// compare that entry with its own copy. It returns nil if the entry cannot be added. It also
// returns nil for an empty request whose previous entry is from the current term.
func (t *Transport) addPreviousEntry(req *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	if req.PrevLogEntry <= 1 || (len(req.Entries) == 0 && req.PrevLogTerm == req.Term) {
		return nil
	}

	var previous, before raft.Log
	if t.log.cache.GetLog(req.PrevLogEntry, &previous) != nil || t.log.cache.GetLog(req.PrevLogEntry-1, &before) != nil {
		return nil
	}

	// A configuration entry may have to be held back (takesVoteEarly). And if we are no longer the
	// leader, our successor may have overwritten the entries that we just read.
	if len(previous.Data) > maxOverlap || isConfiguration(&previous) || !t.isLeaderIn(req.Term) {
		return nil
	}
	longer := *req
	longer.PrevLogEntry = before.Index
	longer.PrevLogTerm = before.Term
	longer.Entries = append([]*raft.Log{&previous}, req.Entries...)
	return &longer
}

// isOverlapCompacted reports whether req starts so early in this host's log that addPreviousEntry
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
