package storage

import (
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// snapshotTrigger decides when to take a snapshot, based on both the number and the total size of
// new entries. raft itself only counts entries, but a single entry can be 256 KiB.
type snapshotTrigger struct {
	limits     Limits
	wanted     chan struct{} // signals that a snapshot is due; capacity 1
	snapshotMu ioLock        // held while a snapshot is taken
	entries    atomic.Uint64 // entries appended since the last snapshot
	bytes      atomic.Int64  // total size of those entries
	size       atomic.Int64  // size of the last snapshot; 0 if there is none
	index      atomic.Uint64 // index of the last snapshot
	count      atomic.Uint64 // snapshots taken here or received from a leader
}

// addEntries counts appended entries, and requests a snapshot if one is due.
func (t *snapshotTrigger) addEntries(entries uint64, bytes int64) {
	e, b := t.entries.Add(entries), t.bytes.Add(bytes)
	if e >= t.maxLogEntries() || b >= t.maxLogBytes() {
		t.request()
	}
}

// request signals that a snapshot is due. It never blocks.
func (t *snapshotTrigger) request() {
	select {
	case t.wanted <- struct{}{}:
	default:
	}
}

// maxLogBytes returns how many bytes of new entries trigger a snapshot.
func (t *snapshotTrigger) maxLogBytes() int64 { return max(t.limits.Bytes, t.size.Load()) }

// maxLogEntries returns the number of appended entries after which a snapshot is due. The limit
// grows with the size of the last snapshot, which keeps the amortized cost per entry constant.
func (t *snapshotTrigger) maxLogEntries() uint64 {
	return uint64(float64(t.limits.Entries) * max(1, float64(t.size.Load())/float64(t.limits.Bytes)))
}

// setLast records the size and index of the latest snapshot.
func (t *snapshotTrigger) setLast(m *raft.SnapshotMeta) {
	t.size.Store(m.Size)
	t.index.Store(m.Index)
}

// setInstalled records that a snapshot from the leader has replaced the log. It resets the count
// and total size of the entries appended since the last snapshot.
func (t *snapshotTrigger) setInstalled(m *raft.SnapshotMeta) {
	t.setLast(m)
	t.count.Add(1)
	t.entries.Store(0)
	t.bytes.Store(0)
}

// trailingEntries returns how many entries to keep in the log when compacting it: about
// TrailingBytes' worth, but at most TrailingEntries.
func (t *snapshotTrigger) trailingEntries() uint64 {
	return min(t.limits.TrailingEntries, max(1, t.entriesIn(t.limits.TrailingBytes)))
}

// entriesIn estimates how many entries fit in the given number of bytes, from their recent average
// size.
func (t *snapshotTrigger) entriesIn(bytes int64) uint64 {
	e, b := t.entries.Load(), t.bytes.Load()
	if e == 0 || b == 0 {
		return t.maxLogEntries()
	}
	return uint64(float64(bytes) * float64(e) / float64(b))
}

// droppable returns the last log index that may be compacted while a snapshot is being sent to
// another host. Its arguments are the index up to which raft wants to compact, and the index of the
// snapshot.
//
// The recipient needs the entries that follow the snapshot, so they are normally kept. They are
// compacted anyway if there are enough of them to trigger a new snapshot.
func (t *snapshotTrigger) droppable(last, sent uint64) uint64 {
	if last > sent && last-sent > min(t.maxLogEntries(), t.entriesIn(t.maxLogBytes())) {
		return last
	}
	// The first message after the snapshot repeats the snapshot's last entry for comparison, and
	// names the term of the entry before it. Without these two, the leader sends another snapshot.
	const overlap = 2
	return min(last, max(sent, overlap)-overlap)
}
