package raftadapter

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
)

// raft assumes that no voter forgets. A voter that was restored from an older disk has forgotten
// entries and votes, so it can help to elect a leader that lacks committed entries, even in a term
// that has had a leader before. A host that still has those entries would then continue with a
// history of its own. So every message is compared with what this host knows:
//
//   - Terms never decrease along a log, so the last applied entry limits the terms on both sides.
//   - An applied entry is never replaced, even after a restart (applied_index.go).
//   - Two entries with the same index and term have the same contents and time. To give the
//     follower an entry to compare, a leader or relay that contacts it starts one entry early.
//   - A host that restarts without its log compares the one entry that it has marked.
//
// Package cluster covers the cases in which the two logs do not overlap (divergence.go).

// ErrContradiction says that a leader or relay has another history than this host. After it, the
// transport accepts no more entries.
var ErrContradiction = errors.New("the cluster's log contradicts this host's")

// Contradict reports an ErrContradiction. Only the first call has an effect.
func (t *Transport) Contradict(err error) {
	if !t.isContradicted.Swap(true) {
		t.config.OnContradiction(err)
	}
}

// checkHistory returns an ErrContradiction if a message does not fit the entries of this host. The
// caller has the turn.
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

// findContradiction returns the index of an entry of a message that does not fit, or 0.
func (t *Transport) findContradiction(r *raft.AppendEntriesRequest) uint64 {
	// In this order: only a leader from before the commit may lack a committed entry.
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

// hasAppliedOtherTerm reports whether the term of a leader's entry rules out the entries that this
// host has applied.
func (t *Transport) hasAppliedOtherTerm(entry, applied entryID) bool {
	if entry.index >= applied.index {
		return applied.excludes(entry)
	}
	var own raft.Log
	return applied.excludes(entry) || (t.log.cache.GetLog(entry.index, &own) == nil && own.Term != entry.term)
}

// excludes reports whether no log can contain both entries.
func (c entryID) excludes(other entryID) bool {
	return (other.index <= c.index && other.term > c.term) || (other.index >= c.index && other.term < c.term)
}

// lastApplied returns the last entry that raft has applied. If the log does not have that entry, it
// returns the last entry of the snapshot.
func (t *Transport) lastApplied() entryID {
	var l raft.Log
	if t.log.cache.GetLog(t.raft().AppliedIndex(), &l) == nil {
		return entryID{l.Index, l.Term}
	}
	return entryInStats(t.raft().Stats(), "last_snapshot")
}

// hasOtherContents reports whether this host has a different entry with the same index and term.
func (t *Transport) hasOtherContents(l *raft.Log) bool {
	var own raft.Log
	if t.log.cache.GetLog(l.Index, &own) != nil || own.Term != l.Term {
		return false
	}
	haveTimes := !own.AppendedAt.IsZero() && !l.AppendedAt.IsZero() // a relay passes none on
	return own.Type != l.Type || !bytes.Equal(own.Data, l.Data) || (haveTimes && own.AppendedAt.UnixNano() != l.AppendedAt.UnixNano())
}

// maxOverlap is the size of the largest entry that is sent again only to be compared.
const maxOverlap = 16 << 10

// sendWithOverlap sends a message outside a pipeline, with the previous entry if that is possible.
func (t *Transport) sendWithOverlap(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	if longer := t.addPreviousEntry(req); longer != nil {
		// Before version 0.4, a follower refuses this if a snapshot has replaced the entry before.
		if err := t.NetworkTransport.AppendEntries(id, at, longer, resp); err != nil || resp.Success || resp.LastLog != req.PrevLogEntry {
			return err
		}
	}
	return t.NetworkTransport.AppendEntries(id, at, req, resp)
}

// addPreviousEntry returns a message that starts one entry earlier, or nil. Of the messages without
// entries, only the first ones of a term get it.
func (t *Transport) addPreviousEntry(req *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	if req.PrevLogEntry <= 1 || (len(req.Entries) == 0 && req.PrevLogTerm == req.Term) {
		return nil
	}
	var previous, before raft.Log
	if t.log.cache.GetLog(req.PrevLogEntry, &previous) != nil || t.log.cache.GetLog(req.PrevLogEntry-1, &before) != nil {
		return nil
	}
	// A configuration may have to wait (takesVoteEarly), and the next leader may have replaced the entries.
	if len(previous.Data) > maxOverlap || isConfiguration(&previous) || !t.isLeaderIn(req.Term) {
		return nil
	}
	longer := *req
	longer.PrevLogEntry, longer.PrevLogTerm, longer.Entries = before.Index, before.Term, append([]*raft.Log{&previous}, req.Entries...)
	return &longer
}
