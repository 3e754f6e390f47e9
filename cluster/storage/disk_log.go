package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// DiskLog is this host's copy of the replicated log, and implements raft's LogStore. The log is on
// disk, except on a nonvoter, which may keep it in memory (see memoryLog).
//
// On disk, it wraps raft-wal and adds recovery from failures. Once an append has failed, raft-wal
// v0.4.0 refuses all further appends. It does the same if it was interrupted between filling a
// segment and starting the next. Before the next append, DiskLog therefore closes raft-wal, repairs
// the files and reopens it.
//
// The repair discards any entries that a failed append left in the files. Raft does not consider
// them part of the log. A leader steps down when an append fails, and may write different entries
// at those indexes if it is re-elected.
type DiskLog struct {
	dir         string
	segmentSize int64
	list        *segmentList
	logger      hclog.Logger
	// onAppend, if not nil, receives the result of each append to disk.
	onAppend func(error)
	onGrowth func(entries uint64, bytes int64) // called after each successful append; may be nil
	// droppable, if not nil, limits compaction. It receives the index of the last entry that raft
	// wants to drop, and returns the index of the last entry that may actually be dropped.
	droppable func(last uint64) uint64
	// onDamage, if not nil, is called when a corrupt entry is read.
	onDamage func(error)
	appends  appendWatch

	mu                   ioLock     // held for writing by every method that changes wal or memory
	memory               *memoryLog // if not nil, it holds the log and wal is ignored
	wal                  *wal.WAL   // nil while it cannot be opened
	repairReason         error      // if not nil, why wal must be reopened before the next append
	last                 uint64     // last valid entry in wal; after a failure, wal may contain later ones
	hasInstalledSnapshot bool       // a snapshot has replaced the log
}

var (
	_ raft.LogStore          = (*DiskLog)(nil)
	_ raft.MonotonicLogStore = (*DiskLog)(nil)
)

// openDiskLog opens a log that has been verified. If isWhole is true, the log was closed cleanly
// and needs no repair. A full disk is not an error, as long as the log can be read.
func openDiskLog(list *segmentList, segmentSize int64, isWhole bool, logger hclog.Logger) (*DiskLog, error) {
	l := &DiskLog{dir: list.files.dir, segmentSize: segmentSize, list: list, logger: logger, mu: newIOLock()}
	l.repairReason = l.open(isWhole)
	if l.wal == nil || (l.repairReason != nil && !isFull(l.repairReason)) {
		return nil, errors.Join(l.repairReason, l.Close())
	}
	var err error
	l.last, err = l.wal.LastIndex()
	return l, err
}

// open repairs the log's files and opens them. The isWhole argument means that the log was closed
// cleanly and needs no repair. If the repair fails, open returns that error but opens the files
// anyway, so that the log can still be read and compacted.
func (l *DiskLog) open(isWhole bool) error {
	var unrepaired error
	if !isWhole {
		unrepaired = l.repairTail()
	}
	w, err := wal.Open(l.dir, wal.WithCodec(entryCodec{}), wal.WithSegmentSize(int(l.segmentSize)), wal.WithMetaStore(l.list),
		wal.WithSegmentFiler(segmentFiler{segment.NewFiler(l.dir, l.list.files), l.list.files, &l.list.rotation}), wal.WithLogger(l.logger))
	if err != nil {
		return fmt.Errorf("open the log: %w", err)
	}
	l.wal = w
	return unrepaired
}

// repairTail repairs the last segment after a crash or a failed append. If that segment is full, it
// starts the next one.
//
// A partially written batch is overwritten with zeros, so that it cannot be mistaken for entries.
//
// The last complete batch may exist only in the page cache, but raft will assume that it is
// durable. It is therefore written again. A sync alone might write nothing, because Linux marks
// pages as clean even after a failed sync.
func (l *DiskLog) repairTail() error {
	list, err := l.list.store.segments()
	if err != nil {
		return err
	}
	if len(list.Segments) == 0 {
		// raft-wal first lists the unknown files, then creates the first segment, and then deletes
		// the files that it listed. If a crash left a file with the first segment's name, raft-wal
		// would end up writing to a deleted file.
		return l.list.files.removeLeftover(types.SegmentInfo{BaseIndex: 1, ID: list.NextSegmentID})
	}

	tail := &list.Segments[len(list.Segments)-1]
	if !tail.SealTime.IsZero() {
		return nil
	}
	path := filepath.Join(l.dir, segment.FileName(*tail))
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	s, err := scanSegment(b, *tail, nil)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}

	if s.end > 0 || s.torn {
		clear(b[s.end:])
		if err := l.list.files.rewrite(segment.FileName(*tail), b[s.start:], s.start); err != nil {
			return err
		}
	}

	if s.indexStart == 0 {
		return nil
	}

	// The segment is full but was never sealed. Seal it and add the next one.
	tail.SealTime = time.Now()
	tail.MaxIndex = s.last
	tail.IndexStart = s.indexStart
	next := types.SegmentInfo{
		ID: list.NextSegmentID, BaseIndex: s.last + 1, MinIndex: s.last + 1, SizeLimit: uint32(l.segmentSize), Codec: codecID,
		CreateTime: time.Now(),
	}
	list.NextSegmentID++
	list.Segments = append(list.Segments, next)
	if _, err := l.list.Load(l.dir); err != nil {
		return err
	}
	return l.list.CommitState(list)
}

// StoreLogs appends entries, and returns once they are durable, or immediately if the log is in
// memory. raft calls it from a single goroutine.
func (l *DiskLog) StoreLogs(logs []*raft.Log) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	var err error
	if l.memory != nil {
		err = l.memory.append(logs)
	} else {
		l.appends.begin()
		err = l.appendWithRetry(logs)
		l.appends.end()
		if l.onAppend != nil {
			l.onAppend(err)
		}
	}

	if l.onGrowth != nil && err == nil {
		bytes := int64(0)
		for _, e := range logs {
			bytes += entryBytes(e)
		}
		l.onGrowth(uint64(len(logs)), bytes)
	}
	return err
}

// appendWithRetry appends entries to raft-wal. If that fails, it repairs the log and tries once
// more. The retry can succeed because the repair may start a new segment or free reserved disk
// space.
func (l *DiskLog) appendWithRetry(logs []*raft.Log) error {
	err := l.append(logs)
	if err != nil {
		l.repairReason = err
		err = l.append(logs)
	}
	if err != nil {
		l.repairReason = err
	}
	return err
}

func (l *DiskLog) append(logs []*raft.Log) error {
	if l.repairReason != nil {
		if err := l.reopen(); err != nil {
			return err
		}
	}
	l.list.rotation.await()
	if err := l.wal.StoreLogs(logs); err != nil {
		return err
	}
	l.last = logs[len(logs)-1].Index
	return nil
}

// reopen closes raft-wal, repairs its files and reopens it. It also truncates any entries after
// l.last.
func (l *DiskLog) reopen() error {
	if l.wal != nil {
		l.list.rotation.await()
		if err := l.wal.Close(); err != nil {
			return err
		}
		l.wal = nil
	}

	if err := l.open(false); err != nil {
		return err
	}

	last, err := l.wal.LastIndex()
	if err == nil && last < l.last {
		panic(fmt.Sprintf("lockfs: the log in %s lost entries %d to %d while it was open; stop this host and check its disk",
			l.dir, last+1, l.last))
	}
	if err == nil && last > l.last {
		err = l.drop(l.last+1, last)
	}
	if err != nil {
		return err
	}
	l.repairReason = nil
	return nil
}

// drop deletes a range of entries from the start or the end of the on-disk log.
func (l *DiskLog) drop(first, last uint64) error {
	l.list.rotation.await()
	if err := l.wal.DeleteRange(first, last); err != nil {
		return err
	}
	end, err := l.wal.LastIndex()
	l.last = min(l.last, end)
	return err
}

// dropFrom deletes the entries from the given index onward in the on-disk log. If the truncation
// fails, the entries are still treated as deleted, and the next append removes them.
func (l *DiskLog) dropFrom(index uint64) error {
	if l.wal == nil || l.repairReason != nil {
		if err := l.reopen(); err != nil {
			return err
		}
	}

	first, err := l.wal.FirstIndex()
	if err != nil || l.last == 0 || index > l.last {
		return err
	}

	end := l.last
	l.last = 0
	if index > first {
		l.last = index - 1
	}
	l.repairReason = l.drop(index, end)
	return l.repairReason
}

// noteInstall records that a snapshot is about to replace the log.
func (l *DiskLog) noteInstall() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hasInstalledSnapshot = true
}

// clear drops all entries of a log that a snapshot has replaced.
func (l *DiskLog) clear() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.dropFrom(0)
}

// StoreLog appends a single entry. See StoreLogs.
func (l *DiskLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// IsMonotonic tells raft that the log does not allow gaps between indexes.
func (l *DiskLog) IsMonotonic() bool { return true }

// FirstIndex returns the index of the first entry, or 0 if the log is empty.
func (l *DiskLog) FirstIndex() (uint64, error) {
	l.lockForReading()
	defer l.mu.RUnlock()
	switch {
	case l.memory != nil:
		return l.memory.first(), nil
	case l.wal == nil:
		return 0, l.repairReason
	}
	return l.wal.FirstIndex()
}

// LastIndex returns the index of the last entry, or 0 if the log is empty.
func (l *DiskLog) LastIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.lastIndexLocked(), nil
}

func (l *DiskLog) lastIndexLocked() uint64 {
	if l.memory != nil {
		return l.memory.last()
	}
	return l.last
}

// lockForReading acquires l.mu for reading. It first reopens raft-wal if a failed append has left
// it closed. Reopening cannot wait until the next append, because a follower reads the log before
// it appends, and gives up if that read fails.
func (l *DiskLog) lockForReading() {
	l.mu.RLock()
	if !l.needsReopen() {
		return
	}
	l.mu.RUnlock()
	l.mu.Lock()
	if l.needsReopen() {
		if err := l.reopen(); err != nil {
			l.repairReason = err
		}
	}
	l.mu.Unlock()
	l.mu.RLock()
}

// GetLog reads the entry at index into e. It returns raft.ErrLogNotFound if there is none.
func (l *DiskLog) GetLog(index uint64, e *raft.Log) error {
	l.lockForReading()
	defer l.mu.RUnlock()
	switch {
	case l.memory != nil:
		return l.memory.get(index, e)
	case index > l.last:
		return raft.ErrLogNotFound
	case l.wal == nil:
		return l.repairReason
	}
	return l.read(index, e)
}

// read reads an entry from the on-disk log, and calls onDamage if the entry is corrupt.
func (l *DiskLog) read(index uint64, e *raft.Log) error {
	if err := l.list.files.fault.check(Operation{Kind: OpRead}); err != nil {
		return err
	}
	err := l.wal.GetLog(index, e)
	if err == nil && e.Index != index {
		err = fmt.Errorf("found entry %d instead: %w", e.Index, wal.ErrCorrupt)
	}
	if errors.Is(err, errEntryChecksum) || errors.Is(err, wal.ErrCorrupt) {
		err = &damageError{fmt.Sprintf("entry %d of the log in %s is damaged (%v); check the disk; %s", index, l.dir, err, damageAdvice), err}
		if l.onDamage != nil {
			l.onDamage(err)
		}
	}
	return err
}

// DeleteRange deletes entries from either the start or the end of the log. Deleting from the start
// must work even while appends are failing, because that is how raft frees space on a full disk.
func (l *DiskLog) DeleteRange(first, last uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	isAtEnd := last >= l.lastIndexLocked()
	if !isAtEnd && l.droppable != nil {
		last = l.droppable(last)
	}

	switch {
	case last < first:
		return nil
	case l.memory != nil:
		return l.memory.drop(first, last)
	case isAtEnd:
		return l.dropFrom(first)
	case l.wal == nil:
		if err := l.reopen(); err != nil {
			return err
		}
	}
	if err := l.drop(first, last); err != nil {
		l.repairReason = err
		return err
	}
	return nil
}

// needsReopen reports whether the on-disk log is in use, but has been left closed by a failure.
func (l *DiskLog) needsReopen() bool {
	return l.memory == nil && l.wal == nil && !errors.Is(l.repairReason, wal.ErrClosed)
}

// isBroken reports whether the files need a repair before the next append.
func (l *DiskLog) isBroken() bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.repairReason != nil
}

func (l *DiskLog) inMemory() bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.memory != nil
}

// useMemory makes the DiskLog keep its entries in m, and ignore any that are on disk. It must be
// called before raft starts.
func (l *DiskLog) useMemory(m *memoryLog) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.memory = m
}

// toMemory switches the log to in-memory storage. It does nothing unless the log is empty. Before
// switching, it calls the given function, which must persist the decision.
func (l *DiskLog) toMemory(m *memoryLog, record func() error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.memory != nil || l.last > 0 || l.hasInstalledSnapshot {
		return nil
	}
	if err := record(); err != nil {
		return err
	}
	l.memory = m
	return nil
}

// toDisk permanently moves the log from memory to disk, blocking appends in the meantime. Once all
// entries are durable, it calls the record callback, which must persist the new location. toDisk
// can be retried after an error, and does nothing if the log is already on disk.
func (l *DiskLog) toDisk(record func() error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.memory == nil {
		return nil
	}

	if err := l.dropFrom(0); err != nil { // an earlier attempt may have left entries
		return err
	}
	if err := l.memory.forEachGroup(l.appendWithRetry); err != nil {
		return err
	}
	if err := record(); err != nil {
		return err
	}
	l.memory = nil
	return nil
}

// Close waits for any append in progress, and closes the log.
func (l *DiskLog) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.wal == nil {
		return nil
	}
	l.list.rotation.await()
	err := l.wal.Close()
	l.wal, l.repairReason = nil, wal.ErrClosed
	return err
}
