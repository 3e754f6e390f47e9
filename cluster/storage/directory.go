package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/atomicfile"
)

// Directory is a data directory in use.
type Directory struct {
	Path      string
	Log       *DiskLog
	Snapshots *SnapshotStore
	Store     *Store

	limits   Limits
	logger   *slog.Logger
	lock     *dirLock
	identity storedIdentity
	reserve  *reserve
	trigger  snapshotTrigger
	hadLog   bool                  // Open found a log, or a snapshot in its place
	failure  atomic.Pointer[error] // of the last append to the log on disk; nil if it succeeded

	appliedMark atomic.Pointer[AppliedMark]
}

// Options configure Open.
type Options struct {
	Limits Limits // zero: DefaultLimits
	Logger *slog.Logger
	// LibraryLogger returns the logger for a part of raft or raft-wal.
	LibraryLogger func(name string) hclog.Logger
	// Disconnect breaks the connections with the leader, whose snapshot is refused.
	Disconnect func(reason string)
	// Fail is called when an entry is damaged, or when a snapshot from the leader was written by a
	// newer version: the node must stop.
	Fail func(error)
	// Fault is for tests. nil: there is none.
	Fault Fault
}

// Open opens a data directory for use and repairs what a crash left. After an error the caller
// still has to Release the locked directory.
func Open(l *LockedDirectory, o Options) (_ *Directory, err error) {
	if o.Limits == (Limits{}) {
		o.Limits = DefaultLimits
	}
	was := l.Contents
	d := &Directory{Path: l.Path, limits: o.Limits, logger: o.Logger, lock: l.lock, hadLog: was.Snapshot != nil || was.logLocation != nil}
	d.identity.current.Store(&was.Identity)
	d.appliedMark.Store(new(was.appliedMark))
	d.identity.mu, d.trigger.snapshotMu = newIOLock(), newIOLock()
	d.trigger.limits = o.Limits
	d.trigger.wanted = make(chan struct{}, 1)
	d.trigger.addEntries(was.entries, was.bytes)
	defer func() {
		if err != nil {
			_ = d.closeFiles() // err is the reason
		}
	}()
	if err := errors.Join(l.lock.writePID(), makeDirs(d.Path), clearInitRequest(d.Path)); err != nil {
		return nil, err
	}
	d.Store, err = OpenStore(d.Path)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(filepath.Join(d.Path, restoreName)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	d.Store.fault = o.Fault
	if was.cleanStop != nil {
		err = d.Store.delete(bucketDaemon, keyStopped)
	} else { // the run before may have been killed before it synced what this run has just read
		err = errors.Join(d.Store.db.Sync(), atomicfile.SyncDir(filepath.Join(d.Path, snapsName)))
	}
	if err != nil {
		return nil, err
	}
	if err := d.openLog(was, o); err != nil {
		return nil, err
	}
	if err := d.openSnapshots(was, o); err != nil {
		return nil, err
	}
	return d, nil
}

func (d *Directory) openLog(was *Contents, o Options) (err error) {
	dir := filepath.Join(d.Path, logName)
	d.reserve = newReserve(dir, d.limits.SegmentBytes)
	files := &logFiles{dir: dir, reserve: d.reserve, fault: o.Fault}
	list := &segmentList{store: d.Store, files: files}
	d.Log, err = openDiskLog(list, d.limits.SegmentBytes, was.cleanStop != nil, o.LibraryLogger("wal"))
	if err != nil {
		return err
	}
	d.Log.onAppend, d.Log.onGrowth, d.Log.onDamage = d.noteAppend, d.trigger.addEntries, o.Fail
	d.Log.droppable = func(last uint64) uint64 {
		if sent, is := d.Snapshots.outgoing.oldest(time.Now()); is {
			return d.trigger.droppable(last, sent)
		}
		return last
	}
	if was.InMemory() {
		d.Log.useMemory(newMemoryLog(&d.trigger))
	}
	if was.Obsolete {
		if err := d.Log.clear(); err != nil {
			return err
		}
	}
	if err := d.reserve.refill(); err != nil {
		d.logger.Warn("no space for the reserve that keeps locks working when the disk is full", "dir", d.Path, "err", err)
	}
	return nil
}

func (d *Directory) openSnapshots(was *Contents, o Options) (err error) {
	keep := ""
	if was.Snapshot != nil {
		keep = was.Snapshot.ID
		d.trigger.setLast(&was.Snapshot.SnapshotMeta)
	}
	if err := clearSnapshots(filepath.Join(d.Path, snapsName), keep); err != nil {
		return err
	}
	d.Snapshots, err = openSnapshotStore(d.Path, o.LibraryLogger("snapshot"))
	if err != nil {
		return err
	}
	s := d.Snapshots
	s.beforeInstall, s.checkSpace, s.onNewerVersion = d.noteInstall, d.checkSpaceToInstall, o.Fail
	s.disconnect, s.onUnreadable, s.fault = o.Disconnect, d.trigger.request, o.Fault
	return nil
}

// Close closes everything and releases the directory.
func (d *Directory) Close() error { return errors.Join(d.closeFiles(), d.lock.Close()) }

func (d *Directory) closeFiles() error {
	var err error
	if d.Log != nil {
		err = errors.Join(err, d.Log.Close())
	}
	if d.Store != nil {
		err = errors.Join(err, d.Store.Close())
	}
	return err
}

// Identity returns the identity of the host.
func (d *Directory) Identity() Identity { return *d.identity.current.Load() }

// UpdateIdentity changes the identity, on disk first.
func (d *Directory) UpdateIdentity(change func(*Identity)) error {
	return d.identity.change(d.Store, change)
}

// RaiseFormat records that the log and the snapshot may have a format level from now on. It returns
// when that is on disk, and does nothing if they could have that level before. The caller must not
// use the level earlier: a program that does not read it refuses the directory by this record
// alone, before it changes anything.
func (d *Directory) RaiseFormat(level uint32) error {
	if d.Identity().Format >= level {
		return nil
	}
	if err := d.UpdateIdentity(func(id *Identity) { id.Format = max(id.Format, level) }); err != nil {
		return fmt.Errorf("record the format level %d in %s: %w", level, storeName, err)
	}
	return nil
}

// SaveMounts stores the daemon's record of its mounts, a JSON text. It returns when that is on
// disk.
func (d *Directory) SaveMounts(record []byte) error {
	return d.Store.putJSON(bucketDaemon, keyMounts, json.RawMessage(record))
}

// SavePeers records the gossip addresses of the other hosts.
func (d *Directory) SavePeers(addresses []string) error {
	return d.Store.putJSON(bucketDaemon, keyPeers, addresses)
}

// SaveRoots records the addresses of the other hosts in raft's configuration.
func (d *Directory) SaveRoots(addresses []string) error {
	return d.Store.putJSON(bucketDaemon, keyRoots, addresses)
}

// WriteFirstEntry writes the first entry of a new cluster's log, with its members. It does nothing
// if the log has an entry. An earlier attempt that a crash cut off may have left raft's term, or
// the term and the entry.
func (d *Directory) WriteFirstEntry(config *raft.Config, trans raft.Transport, members raft.Configuration) error {
	last, err := d.Log.LastIndex()
	if err != nil || last > 0 {
		return err
	}
	if err := d.Store.SetUint64([]byte(keyCurrentTerm), 0); err != nil {
		return err
	}
	return raft.BootstrapCluster(config, d.Log, d.Store, d.Snapshots, trans, members)
}

// MarkStopped records where the log ends, so that the next start notices if entries were lost.
// Nothing may be appended afterwards. It does nothing if the log is in memory or could not be
// written.
func (d *Directory) MarkStopped() error {
	if d.Log.isBroken() || d.Log.inMemory() {
		return nil
	}
	var end raft.Log
	if last, err := d.Log.LastIndex(); err != nil || d.Log.GetLog(last, &end) != nil {
		return nil
	}
	return d.Store.putJSON(bucketDaemon, keyStopped, cleanStop{end.Index, end.Term})
}

// IsLogOnDisk reports whether the entries that this host acknowledges are on its disk. Once they
// are, they always will be.
func (d *Directory) IsLogOnDisk() bool { return !d.Log.inMemory() }

// KeepLogInMemory keeps the log in memory, also after a restart. It does nothing if the host has a
// log already; IsLogOnDisk reports the result.
func (d *Directory) KeepLogInMemory() error {
	if d.hadLog {
		return nil
	}
	err := d.Log.toMemory(newMemoryLog(&d.trigger), func() error { return d.Store.putJSON(bucketLog, keyLogLocation, logLocation{Memory: true}) })
	if err != nil {
		return fmt.Errorf("lockfs: keep the log in memory: %w", err)
	}
	return nil
}

// MoveLogToDisk moves the log from memory to disk, where it stays. Appends wait meanwhile. It may
// be called again after an error, and does nothing if the log is on disk.
//
// A crash in between leaves entries on disk that do not count: the log's place is recorded last.
func (d *Directory) MoveLogToDisk() error {
	err := d.Log.toDisk(func() error { return d.Store.putJSON(bucketLog, keyLogLocation, logLocation{}) })
	if err != nil {
		return fmt.Errorf("lockfs: take the log to disk: %w", err)
	}
	return nil
}

// noteAppend notes the result of an append to the log on disk, and logs it when it changes.
func (d *Directory) noteAppend(err error) {
	was := d.failure.Load()
	switch {
	case err == nil && was != nil:
		d.failure.Store(nil)
		d.logger.Info("the log on disk works again", "dir", d.Path)
	case err != nil && was == nil:
		d.failure.Store(&err)
		d.logger.Error("the log on disk cannot be written; nothing can be changed until it can", "dir", d.Path, "err", err)
	case err != nil:
		d.failure.Store(&err)
	}
}

// WriteError returns the error of the last append to the log on disk, or nil if it succeeded.
func (d *Directory) WriteError() error {
	if p := d.failure.Load(); p != nil {
		return *p
	}
	return nil
}

// FullError returns WriteError if it means that the disk is full, else nil.
func (d *Directory) FullError() error {
	if err := d.WriteError(); isFull(err) {
		return err
	}
	return nil
}

// SpaceLeft returns how many bytes the state may still grow by. It is negative if too little is
// free for the next segment of the log, the next snapshot and the reserve.
func (d *Directory) SpaceLeft() (int64, error) {
	free, err := freeSpace(d.Path)
	return free - d.requiredSpace(), err
}

// requiredSpace returns the number of bytes that must stay free.
func (d *Directory) requiredSpace() int64 {
	snapshot := d.trigger.size.Load() + d.trigger.bytes.Load()
	return d.limits.SegmentBytes + snapshot + snapshot/4 + d.reserve.missing() + 1<<20
}

// RefillReserve restores the reserve if there is space for it. The caller does this from time to
// time.
func (d *Directory) RefillReserve() {
	if d.reserve.missing() == 0 {
		return
	}
	if left, err := d.SpaceLeft(); err != nil || left < 0 {
		return
	}
	if err := d.reserve.refill(); err != nil {
		d.logger.Debug("no room for the reserve", "err", err)
	}
}

// SnapshotWanted has a value when a snapshot should be taken.
func (d *Directory) SnapshotWanted() <-chan struct{} { return d.trigger.wanted }

// RetrySnapshot sends to SnapshotWanted again if a snapshot is still due.
func (d *Directory) RetrySnapshot() { d.trigger.addEntries(0, 0) }

// TakeSnapshot has take write a snapshot through Snapshots. raft must leave trailing entries in the
// log before it.
func (d *Directory) TakeSnapshot(take func(trailing uint64) error) error {
	t := &d.trigger
	t.snapshotMu.Lock()
	defer t.snapshotMu.Unlock()
	entries, bytes := t.entries.Load(), t.bytes.Load()
	started := time.Now()
	if err := take(t.trailingEntries()); err != nil {
		return err
	}
	t.entries.Add(-entries)
	t.bytes.Add(-bytes)
	if list, err := d.Snapshots.List(); err == nil && len(list) > 0 {
		t.setLast(list[0])
		t.count.Add(1)
		d.logger.Debug("snapshot", "index", list[0].Index, "bytes", list[0].Size, "took", time.Since(started))
	}
	return nil
}

// checkSpaceToInstall returns an error if the disk has no space for more of a snapshot from the
// leader.
func (d *Directory) checkSpaceToInstall() error {
	free, err := freeSpace(d.Path)
	if err == nil && free < d.limits.SegmentBytes+d.reserve.missing()+spaceStep {
		err = fmt.Errorf("%w: there is none for the leader's snapshot", ErrNoSpace)
	}
	return err
}

// noteInstall records that a snapshot of a format level is about to replace the log.
func (d *Directory) noteInstall(by installedSnapshot, level uint32) error {
	if err := d.RaiseFormat(level); err != nil {
		return err
	}
	d.Log.noteInstall()
	return d.Store.putJSON(bucketLog, keyInstalled, by)
}

// SnapshotInstalled is called when a snapshot from the leader has replaced the state and is on
// disk.
func (d *Directory) SnapshotInstalled() {
	list, err := d.Snapshots.List()
	if err != nil || len(list) == 0 {
		d.logger.Warn("the leader's snapshot is not listed", "dir", d.Path, "err", err)
		return
	}
	d.trigger.setInstalled(list[0])
}

// Stats are figures for listings.
type Stats struct {
	FirstIndex, LastIndex uint64 // of the log
	LogBytes              int64  // of entries since the last snapshot
	SnapshotIndex         uint64 // last entry in the newest snapshot, 0 if there is none
	SnapshotBytes         int64
	Snapshots             uint64 // taken or received since the start
}

// Stats returns the present figures.
func (d *Directory) Stats() Stats {
	t := &d.trigger
	s := Stats{LogBytes: t.bytes.Load(), SnapshotIndex: t.index.Load(), SnapshotBytes: t.size.Load(), Snapshots: t.count.Load()}
	s.FirstIndex, _ = d.Log.FirstIndex() // 0 if it cannot be read
	s.LastIndex, _ = d.Log.LastIndex()
	return s
}
