package raftadapter

import (
	"bytes"
	"errors"
	"fmt"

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
//     follower an entry to compare, a leader or relay that contacts it starts one entry early
//     (overlap.go). A leader whose log is too short for that sends a snapshot.
//   - A host that restarts without its log compares the one entry in its storage.AppliedMark.
//
// These checks stop a host before its copy of the lost entries changes, which may be the only one.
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
