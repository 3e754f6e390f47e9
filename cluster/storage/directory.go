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
)

// Directory is an open data directory.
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
	hadLog   bool                  // Open found a snapshot or a recorded log location
	failure  atomic.Pointer[error] // error of the last append to disk; nil if it succeeded

	appliedMark atomic.Pointer[AppliedMark]
	markAtStart AppliedMark
}

// Options configure Open.
type Options struct {
	Limits Limits // zero: DefaultLimits
	Logger *slog.Logger
	// LibraryLogger returns the logger for a component of raft or raft-wal.
	LibraryLogger func(name string) hclog.Logger
	// Disconnect closes the connections to the leader. It is called when this host rejects a
	// snapshot that the leader is sending.
	Disconnect func(reason string)
	// Fail is called when the node must stop, because a log entry is corrupt or a snapshot from the
	// leader was written by a newer version.
	Fail func(error)
	// OnSpeedChange is called when the result of Directory.IsSlow changes. It may be nil, and must
	// neither block nor call IsSlow.
	OnSpeedChange func()
	// Fault injects disk failures in tests. It may be nil.
	Fault Fault
}

// Open opens a locked data directory and repairs the effects of any crash. If it fails, the caller
// must still call l.Release.
func Open(l *LockedDirectory, o Options) (_ *Directory, err error) {
	if o.Limits == (Limits{}) {
		o.Limits = DefaultLimits
	}

	was := l.Contents
	d := &Directory{Path: l.Path, limits: o.Limits, logger: o.Logger, lock: l.lock, hadLog: was.Snapshot != nil || was.logLocation != nil}
	d.identity.current.Store(&was.Identity)
	d.appliedMark.Store(new(was.appliedMark))
	d.markAtStart = was.appliedMark
	if was.reloadNote != nil && was.reloadNote.Applied.Index > was.appliedMark.Index {
		d.markAtStart = was.reloadNote.Applied
	}
	d.identity.mu, d.trigger.snapshotMu = newIOLock(), newIOLock()
	d.trigger.limits = o.Limits
	d.trigger.wanted = make(chan struct{}, 1)
	d.trigger.addEntries(was.entries, was.bytes)

	defer func() {
		if err != nil {
			_ = d.closeFiles() // keep the original error
		}
	}()

	if err := errors.Join(l.lock.writePID(), makeSubdirectories(d.Path), clearInitRequest(d.Path)); err != nil {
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

	if err := d.settlePreviousRun(was, o.Fault); err != nil {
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

// settlePreviousRun makes durable whatever the previous daemon left, and makes sure that the
// directory does not claim to be stopped.
func (d *Directory) settlePreviousRun(was *Contents, fault Fault) error {
	switch {
	case was.reloadNote != nil:
		d.Store.isDurable.Store(true)
		return nil
	case was.cleanStop != nil: // the record would not match the log after an append
		return errors.Join(fault.syncDir(d.Path), d.Store.delete(bucketDaemon, keyStopped))
	}
	// A killed daemon may not have synced what we have just read.
	return errors.Join(fault.syncDir(d.Path), fault.check(Operation{Kind: OpFlush}), d.Store.db.Sync(),
		fault.syncDir(filepath.Join(d.Path, snapsName)))
}

func (d *Directory) openLog(was *Contents, o Options) (err error) {
	dir := filepath.Join(d.Path, logName)
	d.reserve = newReserve(dir, d.limits.SegmentBytes)
	files := &logFiles{dir: dir, reserve: d.reserve, fault: o.Fault}
	list := &segmentList{store: d.Store, files: files}
	isWhole := was.cleanStop != nil || was.reloadNote != nil
	d.Log, err = openDiskLog(list, d.limits.SegmentBytes, isWhole, o.LibraryLogger("wal"))
	if err != nil {
		return err
	}

	d.Log.onAppend = d.noteAppend
	d.Log.onGrowth = d.trigger.addEntries
	d.Log.onDamage = o.Fail
	d.Log.appends.onChange = o.OnSpeedChange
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
	s.beforeInstall = d.noteInstall
	s.checkSpace = d.checkSpaceToInstall
	s.onNewerVersion = o.Fail
	s.disconnect = o.Disconnect
	s.onUnreadable = d.trigger.request
	s.fault = o.Fault
	return nil
}

// Close closes the directory's files and releases its lock.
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

func (d *Directory) Identity() Identity { return *d.identity.current.Load() }

// UpdateIdentity modifies the host's identity with the change callback. The result becomes visible
// only once it is on disk.
func (d *Directory) UpdateIdentity(change func(*Identity)) error {
	return d.identity.change(d.Store, change)
}

// RaiseFormat durably records that the log and snapshot may use the given format level. It does
// nothing if that level is already allowed. The caller must not write anything at the new level
// until RaiseFormat returns. An older binary checks only this record when it decides whether to
// refuse the directory, and could otherwise modify data that it does not understand.
func (d *Directory) RaiseFormat(level uint32) error {
	if d.Identity().Format >= level {
		return nil
	}
	if err := d.UpdateIdentity(func(id *Identity) { id.Format = max(id.Format, level) }); err != nil {
		return fmt.Errorf("record the format level %d in %s: %w", level, storeName, err)
	}
	return nil
}

// SaveMounts durably stores the daemon's record of its mounts, which must be JSON.
func (d *Directory) SaveMounts(record []byte) error {
	return d.Store.putJSON(bucketDaemon, keyMounts, json.RawMessage(record))
}

// SavePeers records the gossip addresses of the other hosts.
func (d *Directory) SavePeers(addresses []string) error {
	return d.Store.putJSON(bucketDaemon, keyPeers, addresses)
}

// SaveRoots stores the addresses of the other voters and spares in the data directory. These hosts
// are the roots of the relay tree.
func (d *Directory) SaveRoots(addresses []string) error {
	return d.Store.putJSON(bucketDaemon, keyRoots, addresses)
}

// WriteFirstEntry bootstraps a new cluster by writing the first log entry, which lists its members.
// It does nothing if the log already has an entry.
func (d *Directory) WriteFirstEntry(config *raft.Config, trans raft.Transport, members raft.Configuration) error {
	last, err := d.Log.LastIndex()
	if err != nil || last > 0 {
		return err
	}

	// An attempt that was interrupted by a crash may have stored the term but not the entry. Reset
	// the term, or BootstrapCluster would refuse to run.
	if err := d.Store.SetUint64([]byte(keyCurrentTerm), 0); err != nil {
		return err
	}
	return raft.BootstrapCluster(config, d.Log, d.Store, d.Snapshots, trans, members)
}

// MarkStopped records the last log entry during a clean shutdown, so that the next start can detect
// lost entries. Nothing may be appended afterwards. It does nothing if the log is in memory or
// needs repair.
func (d *Directory) MarkStopped() error {
	end := d.findLogEnd()
	if end == nil {
		return nil
	}
	return d.Store.putJSON(bucketDaemon, keyStopped, end)
}

// findLogEnd returns the last entry on disk, or nil if there is none or the log needs repair.
func (d *Directory) findLogEnd() *cleanStop {
	if d.Log.isBroken() || d.Log.inMemory() {
		return nil
	}
	var end raft.Log
	if last, err := d.Log.LastIndex(); err != nil || d.Log.GetLog(last, &end) != nil {
		return nil
	}
	return &cleanStop{end.Index, end.Term}
}

// IsLogOnDisk reports whether this host stores entries on disk before it acknowledges them. Once a
// host has a log on disk, it never moves back to memory.
func (d *Directory) IsLogOnDisk() bool { return !d.Log.inMemory() }

// KeepLogInMemory makes a new host keep its log in memory, even after a restart. It does nothing if
// the host has already stored entries or a snapshot. Call IsLogOnDisk to find out where the log is
// kept.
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

// MoveLogToDisk permanently moves the log from memory to disk, blocking appends in the meantime. It
// can be retried after an error, and does nothing if the log is already on disk.
//
// The log's new location is recorded last, so after a crash any partially copied entries are
// ignored.
func (d *Directory) MoveLogToDisk() error {
	err := d.Log.toDisk(func() error { return d.Store.putJSON(bucketLog, keyLogLocation, logLocation{}) })
	if err != nil {
		return fmt.Errorf("lockfs: move the log to disk: %w", err)
	}
	return nil
}

// noteAppend records the result of an append to disk, and logs when appends start or stop failing.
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

// WriteError returns the error from the last append to disk, or nil if it succeeded.
func (d *Directory) WriteError() error {
	if p := d.failure.Load(); p != nil {
		return *p
	}
	return nil
}

// FullError returns the error from the last append if the disk was full, and nil otherwise.
func (d *Directory) FullError() error {
	if err := d.WriteError(); isFull(err) {
		return err
	}
	return nil
}

// SpaceLeft returns how many more bytes the state may grow by. It is negative if the disk lacks the
// space for the next log segment, the next snapshot and the reserve file (see reserve).
func (d *Directory) SpaceLeft() (int64, error) {
	free, err := freeSpace(d.Path)
	return free - d.requiredSpace(), err
}

// requiredSpace returns the number of bytes that must stay free.
func (d *Directory) requiredSpace() int64 {
	snapshot := d.trigger.size.Load() + d.trigger.bytes.Load()
	return d.limits.SegmentBytes + snapshot + snapshot/4 + d.reserve.missing() + 1<<20
}

// RefillReserve restores the disk space reserve, if there is enough free space. It should be called
// periodically.
func (d *Directory) RefillReserve() {
	if d.reserve.missing() == 0 {
		return
	}
	if left, err := d.SpaceLeft(); err != nil || left < 0 {
		return
	}
	if err := d.reserve.refill(); err != nil {
		d.logger.Debug("no free space for the reserve", "err", err)
	}
}

// SnapshotWanted returns a channel that receives a value when a snapshot should be taken.
func (d *Directory) SnapshotWanted() <-chan struct{} { return d.trigger.wanted }

// RetrySnapshot signals SnapshotWanted again if a snapshot is still due.
func (d *Directory) RetrySnapshot() { d.trigger.addEntries(0, 0) }

// TakeSnapshot runs the take callback, which must write a snapshot through d.Snapshots. It then
// resets the counters that trigger snapshots. The callback receives the number of entries that raft
// should keep when it compacts the log.
func (d *Directory) TakeSnapshot(take func(trailing uint64) error) error {
	t := &d.trigger
	t.snapshotMu.Lock()
	defer t.snapshotMu.Unlock()

	entries, bytes := t.entries.Load(), t.bytes.Load()
	started := time.Now()
	if err := take(t.trailingEntries()); err != nil {
		return err
	}

	// Subtract instead of resetting, to keep counting the entries appended in the meantime.
	t.entries.Add(-entries)
	t.bytes.Add(-bytes)
	if list, err := d.Snapshots.List(); err == nil && len(list) > 0 {
		t.setLast(list[0])
		t.count.Add(1)
		d.logger.Debug("snapshot", "index", list[0].Index, "bytes", list[0].Size, "took", time.Since(started))
	}
	return nil
}

// checkSpaceToInstall returns an error if the disk is too full to keep receiving a snapshot from
// the leader.
func (d *Directory) checkSpaceToInstall() error {
	free, err := freeSpace(d.Path)
	if err == nil && free < d.limits.SegmentBytes+d.reserve.missing()+spaceStep {
		err = fmt.Errorf("%w: no space for the leader's snapshot", ErrNoSpace)
	}
	return err
}

// noteInstall durably records that a snapshot from the leader is about to replace the log. After a
// crash, this lets Verify recognize the old log as obsolete. noteInstall also raises the data
// directory's format level to the given level, which is the snapshot's.
func (d *Directory) noteInstall(by installedSnapshot, level uint32) error {
	if err := d.RaiseFormat(level); err != nil {
		return err
	}
	d.Log.noteInstall()
	return d.Store.putJSON(bucketLog, keyInstalled, by)
}

// SnapshotInstalled must be called once a snapshot from the leader is on disk and has replaced the
// state.
func (d *Directory) SnapshotInstalled() {
	list, err := d.Snapshots.List()
	if err != nil || len(list) == 0 {
		d.logger.Warn("the leader's snapshot is not listed", "dir", d.Path, "err", err)
		return
	}
	d.trigger.setInstalled(list[0])
}

// Stats describes the log and the snapshots, for status output.
type Stats struct {
	FirstIndex, LastIndex uint64 // range of the log
	LogBytes              int64  // size of the entries since the last snapshot
	SnapshotIndex         uint64 // last entry in the newest snapshot, 0 if there is none
	SnapshotBytes         int64
	Snapshots             uint64 // number taken or received since Open
}

// Stats returns the current statistics.
func (d *Directory) Stats() Stats {
	t := &d.trigger
	s := Stats{LogBytes: t.bytes.Load(), SnapshotIndex: t.index.Load(), SnapshotBytes: t.size.Load(), Snapshots: t.count.Load()}
	s.FirstIndex, _ = d.Log.FirstIndex() // 0 if it cannot be read
	s.LastIndex, _ = d.Log.LastIndex()
	return s
}
