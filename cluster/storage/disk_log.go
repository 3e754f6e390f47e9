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

// DiskLog is the replicated log of this host, raft's log store. It is on disk, or in memory until
// it moves to disk (see memoryLog).
//
// On disk it is raft-wal, repaired after failures. raft-wal v0.4.0 refuses every further append
// after an append that failed, and after a crash or failure between the last append to a segment
// and the start of the next one. So DiskLog then closes raft-wal, repairs the files and opens it
// again, before the next append. Meanwhile raft has stepped down and was elected again. It does not
// know of the entries whose append failed, so these are cut off.
type DiskLog struct {
	dir         string
	segmentSize int64
	list        *segmentList
	logger      hclog.Logger
	// gets the result of each append to disk; may be nil
	onAppend func(error)
	onGrowth func(entries uint64, bytes int64) // gets the appended entries; may be nil
	// returns the last entry that may be dropped, of those up to last; nil: last
	droppable func(last uint64) uint64
	// gets the error for an entry that is not as it was written; may be nil
	onDamage func(error)

	mu                   ioLock     // held for writing by every method that changes wal or memory
	memory               *memoryLog // not nil: it has the entries, and those in wal do not count
	wal                  *wal.WAL   // nil while it cannot be opened
	repairReason         error      // not nil: why the next append must reopen wal
	last                 uint64     // last entry of the log in wal; while that is broken, it may have later ones
	hasInstalledSnapshot bool       // a snapshot has replaced the log
}

var (
	_ raft.LogStore          = (*DiskLog)(nil)
	_ raft.MonotonicLogStore = (*DiskLog)(nil)
)

// openDiskLog opens a log that was verified. isWhole says that it was closed with all of it on
// disk, so that it needs no repair.
func openDiskLog(list *segmentList, segmentSize int64, isWhole bool, logger hclog.Logger) (*DiskLog, error) {
	l := &DiskLog{dir: list.files.dir, segmentSize: segmentSize, list: list, logger: logger, mu: newIOLock()}
	l.repairReason = l.open(isWhole)
	if l.wal == nil || l.repairReason != nil && !isFull(l.repairReason) {
		return nil, errors.Join(l.repairReason, l.Close())
	}
	var err error
	l.last, err = l.wal.LastIndex()
	return l, err
}

// open repairs the files and opens them. If the repair fails, it opens them for reading and for
// dropping entries at the start, and returns that error.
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

// repairTail completes what a crash or a failed append left undone in the last segment. If the
// segment is full, it starts the next one.
//
// It overwrites a torn batch with zeros, so that nothing of it can be taken for entries later. It
// also writes the last whole batch again. That one may be in the page cache only, and raft is about
// to acknowledge it. A sync alone would not do: after a sync that failed, Linux takes the pages for
// clean.
func (l *DiskLog) repairTail() error {
	list, err := l.list.store.segments()
	if err != nil {
		return err
	}
	if len(list.Segments) == 0 {
		// raft-wal notes the files that are not listed, makes the first segment, and deletes the
		// noted files. If a crash has left one of that name, it would then write to a deleted file.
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
	tail.SealTime, tail.MaxIndex, tail.IndexStart = time.Now(), s.last, s.indexStart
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

// StoreLogs appends entries. It returns when they are on disk, or at once for a log in memory. raft
// calls it in one goroutine.
func (l *DiskLog) StoreLogs(logs []*raft.Log) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var err error
	if l.memory != nil {
		err = l.memory.append(logs)
	} else {
		err = l.appendWithRetry(logs)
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

// appendWithRetry appends entries to wal. It tries twice: the first append may fail only because it
// needs a new segment or the reserve.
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

// reopen closes wal and opens it again, with the entries up to l.last.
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

// drop drops entries of wal at the start or the end.
func (l *DiskLog) drop(first, last uint64) error {
	l.list.rotation.await()
	if err := l.wal.DeleteRange(first, last); err != nil {
		return err
	}
	end, err := l.wal.LastIndex()
	l.last = min(l.last, end)
	return err
}

// dropFrom drops the entries of wal from an index on. If that fails, these entries still count as
// dropped, and the next append removes them.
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

// noteInstall notes that a snapshot is about to replace the log.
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

// StoreLog appends one entry, as StoreLogs.
func (l *DiskLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// IsMonotonic tells raft that the log accepts no gaps.
func (l *DiskLog) IsMonotonic() bool { return true }

// FirstIndex returns the first entry, or 0 if there is none.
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

// LastIndex returns the last entry, or 0 if there is none.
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

// lockForReading takes mu for reading. If a failed append has left wal closed, it first opens wal
// again. The next append would do that too, but the raft of a follower reads before it appends, and
// would never get that far.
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

// GetLog reads an entry.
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

// read reads an entry of wal.
func (l *DiskLog) read(index uint64, e *raft.Log) error {
	if err := l.list.files.fault.check(Operation{Kind: OpRead}); err != nil {
		return err
	}
	err := l.wal.GetLog(index, e)
	if err == nil && e.Index != index {
		err = fmt.Errorf("entry %d is in its place: %w", e.Index, wal.ErrCorrupt)
	}
	if errors.Is(err, errEntryChecksum) || errors.Is(err, wal.ErrCorrupt) {
		err = &damageError{fmt.Sprintf("entry %d of the log in %s is damaged (%v); check the disk; %s", index, l.dir, err, damageAdvice), err}
		if l.onDamage != nil {
			l.onDamage(err)
		}
	}
	return err
}

// DeleteRange drops entries at the start, after a snapshot, or at the end. Dropping at the start
// frees space on a full disk, so it works even while appends fail.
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

// needsReopen reports whether the log on disk is needed and not open.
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

// useMemory keeps the entries in memory. Those on disk do not count. raft must not have started.
func (l *DiskLog) useMemory(m *memoryLog) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.memory = m
}

// toMemory keeps the log in memory from now on, if it has no entries yet. It first calls record,
// which must note that on disk.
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

// toDisk moves all entries from memory to disk, where they stay. When they are there, it calls
// record to record that. It can be called again after an error, and does nothing if the entries are
// on disk. Appends wait meanwhile.
func (l *DiskLog) toDisk(record func() error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.memory == nil {
		return nil
	}
	if err := l.dropFrom(0); err != nil { // an earlier attempt may have left some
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

// Close waits for an append under way and closes the log.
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
