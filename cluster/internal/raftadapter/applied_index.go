package raftadapter

import (
	"encoding/binary"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
)

// After a restart, raft treats every entry after its snapshot as uncommitted, and lets any leader
// replace it. checkHistory must know which of them this host had applied, and has two sources:
//
//   - Each append carries the applied index in the Extensions of its last entry, which costs no
//     extra fsync. After a crash, this misses only what was applied after the last append.
//   - A clean stop saves the last applied entry as a storage.AppliedMark.
//
// A stored log may contain another host's Extensions. The index that they record is valid here too,
// because hosts that share an entry share all the entries before it.

// stampedLog wraps a log store. It records this host's applied index in the last entry of each
// append, and removes that index from entries that are read back.
type stampedLog struct {
	raft.LogStore
	trans *Transport
}

func (s stampedLog) IsMonotonic() bool {
	m, is := s.LogStore.(raft.MonotonicLogStore)
	return is && m.IsMonotonic()
}

func (s stampedLog) StoreLogs(entries []*raft.Log) error {
	// Other goroutines are already sending these entries, so the stamp goes on a copy.
	stamped, last := slices.Clone(entries), *entries[len(entries)-1]
	last.Extensions = binary.AppendUvarint(nil, s.trans.AppliedIndex())
	stamped[len(stamped)-1] = &last
	return s.LogStore.StoreLogs(stamped)
}

func (s stampedLog) GetLog(index uint64, entry *raft.Log) error {
	err := s.LogStore.GetLog(index, entry)
	entry.Extensions = nil
	return err
}

// findAppliedBefore returns the index of the last log entry that a previous daemon process is known
// to have applied, or 0.
func findAppliedBefore(log raft.LogStore, mark storage.AppliedMark) (uint64, error) {
	end, err := log.LastIndex()
	if err != nil || end == 0 {
		return 0, err
	}
	var last raft.Log
	if err := log.GetLog(end, &last); err != nil {
		return 0, err
	}
	applied, _ := binary.Uvarint(last.Extensions) // 0 if an older version wrote the entry
	// The marked entry is beyond the end of the log if the log was kept in memory.
	if mark.Index <= end {
		applied = max(applied, mark.Index)
	}
	return min(applied, end), nil
}

// AppliedIndex returns the index of the last entry that this host has applied. Entries that were
// applied before a restart count too.
func (t *Transport) AppliedIndex() uint64 { return max(t.raft().AppliedIndex(), t.appliedBefore) }

// reapply makes raft recommit the entries that this host had applied before it restarted. It does
// so by passing raft a forged commit hint.
//
// Raft treats any hint as contact from a leader, so the hint must name a real one. It therefore
// copies its header and term from r, an incoming request. The caller must hold t.requestTurn.
func (t *Transport) reapply(r *raft.AppendEntriesRequest) error {
	if t.appliedBefore <= t.raft().AppliedIndex() || r.Term < t.raft().CurrentTerm() {
		return nil
	}
	var last raft.Log
	if err := t.log.cache.GetLog(t.appliedBefore, &last); err != nil {
		return err
	}
	_, err := call(t.running, t.send, raft.RPC{Command: newHint(r.RPCHeader, r.Term, entryID{last.Index, last.Term})})
	return err
}
