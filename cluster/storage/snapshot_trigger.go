package storage

import (
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// snapshotTrigger decides when to take a snapshot: after so many entries, or so many bytes of them.
// raft counts entries only, and one entry may have 256 KiB.
type snapshotTrigger struct {
	limits     Limits
	wanted     chan struct{} // capacity 1: a snapshot should be taken
	snapshotMu ioLock        // held while a snapshot is taken
	entries    atomic.Uint64 // since the last snapshot
	bytes      atomic.Int64  // of these entries
	size       atomic.Int64  // of the last snapshot, 0 if there is none
	index      atomic.Uint64 // last entry in that snapshot
	count      atomic.Uint64 // snapshots taken here or received from a leader
}

// addEntries counts entries that were appended.
func (t *snapshotTrigger) addEntries(entries uint64, bytes int64) {
	e, b := t.entries.Add(entries), t.bytes.Add(bytes)
	if e >= t.maxLogEntries() || b >= t.maxLogBytes() {
		t.request()
	}
}

// request asks for a snapshot.
func (t *snapshotTrigger) request() {
	select {
	case t.wanted <- struct{}{}:
	default:
	}
}

// maxLogBytes returns the number of bytes of entries after which the next snapshot is taken.
func (t *snapshotTrigger) maxLogBytes() int64 { return max(t.limits.Bytes, t.size.Load()) }

// maxLogEntries returns the number of entries after which the next snapshot is taken. It grows as
// maxLogBytes does, so that an entry's share of the snapshots does not grow with the state.
func (t *snapshotTrigger) maxLogEntries() uint64 {
	return uint64(float64(t.limits.Entries) * max(1, float64(t.size.Load())/float64(t.limits.Bytes)))
}

// setLast notes the newest snapshot.
func (t *snapshotTrigger) setLast(m *raft.SnapshotMeta) {
	t.size.Store(m.Size)
	t.index.Store(m.Index)
}

// setInstalled notes a snapshot from the leader, which replaced the log before it.
func (t *snapshotTrigger) setInstalled(m *raft.SnapshotMeta) {
	t.setLast(m)
	t.count.Add(1)
	t.entries.Store(0)
	t.bytes.Store(0)
}

// trailingEntries returns how many entries stay in the log before a snapshot: about as many as make
// up TrailingBytes.
func (t *snapshotTrigger) trailingEntries() uint64 {
	return min(t.limits.TrailingEntries, max(1, t.entriesIn(t.limits.TrailingBytes)))
}

// entriesIn returns how many entries of the present average size make up so many bytes.
func (t *snapshotTrigger) entriesIn(bytes int64) uint64 {
	e, b := t.entries.Load(), t.bytes.Load()
	if e == 0 || b == 0 {
		return t.maxLogEntries()
	}
	return uint64(float64(bytes) * float64(e) / float64(b))
}

// droppable returns the last entry that may be dropped, if raft wants to drop all up to last. The
// entries after a snapshot that is being sent, which is of entry sent, stay in the log, but no more
// of them than there may be between two snapshots.
func (t *snapshotTrigger) droppable(last, sent uint64) uint64 {
	if sent >= last || last-sent > min(t.maxLogEntries(), t.entriesIn(t.maxLogBytes())) {
		return last
	}
	return sent
}
