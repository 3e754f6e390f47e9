package storage

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// memoryLog holds a nonvoter's copy of the replicated log. A nonvoter's acknowledgments do not
// count toward a quorum, so the entries need not be durable. A memoryLog is guarded by DiskLog.mu.
type memoryLog struct {
	entries []*raft.Log // consecutive indexes
	bytes   int64       // total size of entries, including entryOverhead
	// wasTruncated is set after the end of the log has been deleted, and exempts the next append
	// from the size limits. Without the exemption, a full log would deadlock raft. That append
	// would be retried forever, which would block the snapshot that is needed to free space.
	wasTruncated bool

	// maxEntries and maxBytes return the limits on the log's size. Compaction normally keeps the
	// log far smaller. A full log rejects new entries, and the leader resends them.
	maxEntries func() int
	maxBytes   func() int64
	onFull     func() // requests a snapshot; may be nil
}

// memorySlack lets the in-memory log grow to this many times its normal peak size. The log gets
// that large only while snapshots cannot be written.
const memorySlack = 4

var errMemoryFull = errors.New("the in-memory log is full, because no snapshot could be written to compact it")

func newMemoryLog(t *snapshotTrigger) *memoryLog {
	return &memoryLog{
		maxEntries: func() int { return memorySlack * int(t.maxLogEntries()+t.limits.TrailingEntries) },
		maxBytes:   func() int64 { return memorySlack * (t.maxLogBytes() + t.limits.TrailingBytes) },
		onFull:     t.request,
	}
}

func (m *memoryLog) first() uint64 {
	if len(m.entries) == 0 {
		return 0
	}
	return m.entries[0].Index
}

func (m *memoryLog) last() uint64 {
	if len(m.entries) == 0 {
		return 0
	}
	return m.entries[len(m.entries)-1].Index
}

func (m *memoryLog) append(logs []*raft.Log) error {
	if !m.wasTruncated && (len(m.entries) >= m.maxEntries() || m.bytes >= m.maxBytes()) {
		if m.onFull != nil {
			m.onFull()
		}
		return errMemoryFull
	}
	m.wasTruncated = false

	last := m.last()
	for _, l := range logs {
		if last > 0 && l.Index != last+1 {
			return fmt.Errorf("entry %d does not follow entry %d", l.Index, last)
		}
		last = l.Index
	}

	for _, l := range logs {
		m.entries = append(m.entries, l)
		m.bytes += entryBytes(l)
	}
	return nil
}

func (m *memoryLog) get(index uint64, l *raft.Log) error {
	if first := m.first(); first == 0 || index < first || index > m.last() {
		return raft.ErrLogNotFound
	}
	*l = *m.entries[index-m.entries[0].Index]
	return nil
}

// drop deletes a range of entries from the start or the end of the log.
func (m *memoryLog) drop(first, last uint64) error {
	have := m.first()
	if have == 0 || last < have || first > m.last() {
		return nil
	}
	from, to := int(max(first, have)-have), int(min(last, m.last())-have)+1
	if from > 0 && to < len(m.entries) {
		return fmt.Errorf("entries %d to %d are in the middle of the log", first, last)
	}

	for _, l := range m.entries[from:to] {
		m.bytes -= entryBytes(l)
	}
	left := m.entries[to:]
	if from > 0 {
		left, m.wasTruncated = m.entries[:from], true
	}
	// Copy to a new array, so that the deleted entries can be garbage collected.
	m.entries = append([]*raft.Log(nil), left...)
	return nil
}

// Batch size limits for moving the log from memory to disk. They are similar to the size of raft's
// own appends.
const (
	maxGroupEntries = 128
	maxGroupBytes   = 1 << 20
)

// forEachGroup calls f with all entries in order, one batch at a time.
func (m *memoryLog) forEachGroup(f func([]*raft.Log) error) error {
	for at := 0; at < len(m.entries); {
		bytes := int64(0)
		to := at
		for to < len(m.entries) && groupHasRoom(to-at, bytes) {
			bytes += entryBytes(m.entries[to])
			to++
		}
		if err := f(m.entries[at:to]); err != nil {
			return err
		}
		at = to
	}
	return nil
}

// groupHasRoom reports whether a batch of the given size can take another entry.
func groupHasRoom(entries int, bytes int64) bool {
	return entries < maxGroupEntries && (entries == 0 || bytes < maxGroupBytes)
}

// entryBytes returns the approximate size of an entry in the log.
func entryBytes(l *raft.Log) int64 { return int64(len(l.Data)) + entryOverhead }
