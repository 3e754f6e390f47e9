package storage

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// memoryLog holds the replicated log of a host without a vote. The cluster does not count on the
// entries that this host acknowledges, so they need not be on disk. The mu of its DiskLog guards
// it.
type memoryLog struct {
	entries []*raft.Log // without gaps
	bytes   int64       // of them, with entryOverhead
	// the end was dropped; raft cannot go on, nor take a snapshot, before its next append
	wasTruncated bool

	// The bounds. Snapshots normally keep the log far below them. The leader sends entries again
	// that the log refuses.
	maxEntries func() int
	maxBytes   func() int64
	onFull     func() // asks for a snapshot; may be nil
}

// memorySlack is the bound of the log in memory, in multiples of the log between two snapshots. It
// matters while no snapshot can be written.
const memorySlack = 4

var errMemoryFull = errors.New("the log in memory is full: no snapshot could be written that would make room")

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

// drop drops entries at the start or the end.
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
	// a new array, so that the dropped entries are freed
	m.entries = append([]*raft.Log(nil), left...)
	return nil
}

// The bounds of one group of entries when the log moves from memory to disk: about as many entries
// as raft appends at once.
const (
	maxGroupEntries = 128
	maxGroupBytes   = 1 << 20
)

// forEachGroup calls f with all entries in order, one batch at a time.
func (m *memoryLog) forEachGroup(f func([]*raft.Log) error) error {
	for at := 0; at < len(m.entries); {
		bytes, to := int64(0), at
		for to < len(m.entries) && to-at < maxGroupEntries && (to == at || bytes < maxGroupBytes) {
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

// entryBytes returns roughly the number of bytes that an entry takes in the log.
func entryBytes(l *raft.Log) int64 { return int64(len(l.Data)) + entryOverhead }
