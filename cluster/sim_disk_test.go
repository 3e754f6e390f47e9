package cluster

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/tests/support/effort"
)

// simDisk is a simulated host's disk, as seen by one daemon process. The files are real. simDisk
// adds latency, injects failures, and tracks which bytes of the log would survive a power failure.
type simDisk struct {
	dir     string
	latency time.Duration // maximum latency of an operation

	mu        sync.Mutex
	trouble   diskTrouble
	syncTime  time.Duration // added to every sync, give or take 5%
	changed   chan struct{} // closed and replaced when trouble changes
	trap      *diskTrap
	hasFailed bool // some operation has failed
	// isClosing is true while the node is shutting down. The simulated disk works normally during
	// that time, because a node that closes with a failing disk would leave blocked goroutines
	// behind.
	isClosing bool
	isLeft    bool // the process was killed, so its operations no longer matter
	reads     int  // number of entries read
	segments  map[string]*segmentOnDisk
}

// diskTrouble is a failure mode of a simulated disk.
type diskTrouble string

const (
	diskWorks      diskTrouble = ""
	diskHangs      diskTrouble = "hangs"
	diskIsSlow     diskTrouble = "is slow"
	diskIsFull     diskTrouble = "is full"
	diskLacksRoom  diskTrouble = "has only its reserve"
	diskFails      diskTrouble = "fails"
	diskFailsWrite diskTrouble = "cannot write the log"
	diskFailsSync  diskTrouble = "cannot sync the log"
	diskFailsRead  diskTrouble = "cannot read the log"
	diskFailsOpen  diskTrouble = "cannot open a segment"
)

// slowestSync is the longest time that a sync takes with diskIsSlow. It is beyond the time after
// which a disk counts as hung.
const slowestSync = 3 * time.Second

// errorOf returns the error that an operation of the given kind gets in this failure mode, or nil.
func (t diskTrouble) errorOf(kind storage.OperationKind) error {
	switch {
	case t == diskIsFull && (kind == storage.OpAllocate || kind == storage.OpSnapshot):
		return syscall.ENOSPC
	case t == diskFails, t == diskFailsWrite && kind == storage.OpWrite, t == diskFailsSync && kind == storage.OpSync,
		t == diskFailsRead && kind == storage.OpRead, t == diskFailsOpen && kind == storage.OpOpen:
		return syscall.EIO
	}
	return nil
}

// diskTrap lets a test inject a fault at a precise moment. Its spring function runs once, just
// before the next disk operation that satisfies the trap's predicate.
type diskTrap struct {
	matches func(storage.Operation) bool
	spring  func()
}

// segmentOnDisk tracks which writes to a log segment have been synced.
type segmentOnDisk struct {
	durable []byte      // the synced contents; the rest of the file is zeros
	dirty   []diskWrite // writes that the next sync makes durable
}

type diskWrite struct {
	offset int64
	data   []byte
}

func newSimDisk(dir string, latency time.Duration) *simDisk {
	return &simDisk{dir: dir, latency: latency, changed: make(chan struct{}), segments: map[string]*segmentOnDisk{}}
}

func (d *simDisk) setTrouble(t diskTrouble) { d.change(func() { d.trouble = t }) }
func (d *simDisk) setClosing(is bool)       { d.change(func() { d.isClosing = is }) }

func (d *simDisk) setSyncTime(t time.Duration) { d.change(func() { d.syncTime = t }) }

func (d *simDisk) change(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
	close(d.changed)
	d.changed = make(chan struct{})
}

func (d *simDisk) setTrap(t *diskTrap) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.trap = t
}

// condition returns the current failure mode, and whether any operation has failed so far.
func (d *simDisk) condition() (trouble diskTrouble, hasFailed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.trouble, d.hasFailed
}

// isFull reports whether the disk is too full for the state to grow.
func (d *simDisk) isFull() bool {
	trouble, _ := d.condition()
	return trouble == diskIsFull || trouble == diskLacksRoom
}

func (d *simDisk) countReads() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.reads
}

// operate implements storage.Fault. It is called before each disk operation.
func (d *simDisk) operate(op storage.Operation) error {
	if op.Kind != storage.OpOpen && op.Kind != storage.OpRead {
		d.wait(op)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isLeft {
		return nil
	}

	var err error
	if !d.isClosing {
		err = d.trouble.errorOf(op.Kind)
	}
	d.hasFailed = d.hasFailed || err != nil

	switch s := d.segments[op.Name]; {
	case op.Kind == storage.OpRead:
		d.reads++
	case op.Kind == storage.OpAllocate && err == nil:
		d.segments[op.Name] = &segmentOnDisk{}
	case op.Kind == storage.OpWrite && err == nil:
		s.dirty = append(s.dirty, diskWrite{op.Offset, bytes.Clone(op.Data)})
	case op.Kind == storage.OpSync && err == nil:
		s.sync()
	// after a failed sync, Linux marks the pages clean but keeps them
	case op.Kind == storage.OpSync:
		s.dirty = nil
	}
	return err
}

// wait simulates the operation's latency, and blocks while the disk hangs. It also triggers the
// disk's diskTrap, if that matches the operation.
func (d *simDisk) wait(op storage.Operation) {
	d.mu.Lock()
	trap := d.trap
	if trap != nil && trap.matches(op) {
		d.trap = nil
	} else {
		trap = nil
	}
	d.mu.Unlock()
	if trap != nil {
		trap.spring()
	}

	if op.Kind != storage.OpWrite {
		// The leader batches its entries only if even its fastest sync is slower than the network.
		time.Sleep(d.latency/2 + effort.RandomBelow(d.latency/2))
	}
	for range op.Kind.Syncs() {
		time.Sleep(d.drawSyncDelay())
	}
	if op.Kind == storage.OpSnapshot {
		time.Sleep(time.Millisecond) // raft names snapshots by the millisecond
	}

	for {
		d.mu.Lock()
		hangs, changed := d.trouble == diskHangs && !d.isClosing, d.changed
		d.mu.Unlock()
		if !hangs {
			return
		}
		<-changed
	}
}

// drawSyncDelay returns how much longer than on a fast disk the next sync takes.
func (d *simDisk) drawSyncDelay() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.isLeft:
		return 0
	case d.trouble == diskIsSlow && !d.isClosing:
		return effort.RandomBelow(slowestSync)
	case d.syncTime > 0:
		return d.syncTime - d.syncTime/20 + effort.RandomBelow(d.syncTime/10)
	}
	return 0
}

func (s *segmentOnDisk) sync() {
	for _, w := range s.dirty {
		if missing := int(w.offset) + len(w.data) - len(s.durable); missing > 0 {
			s.durable = append(s.durable, make([]byte, missing)...)
		}
		copy(s.durable[w.offset:], w.data)
	}
	s.dirty = nil
}

// leave copies the disk's files, as they are now, to dir, and returns a new simDisk there for the
// next daemon process. All goroutines must be blocked during the call.
func (d *simDisk) leave(dir string) (*simDisk, error) {
	next := newSimDisk(dir, d.latency)
	d.mu.Lock()
	next.trouble, next.segments = d.trouble, d.segments
	next.syncTime = d.syncTime
	d.isLeft, d.trap = true, nil
	d.mu.Unlock()
	err := os.CopyFS(dir, os.DirFS(d.dir))
	if err == nil {
		err = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error { return errors.Join(err, os.Chmod(path, 0o700)) })
	}
	return next, err
}

// findUnsynced returns the name of a segment that has data that is not durable, or "".
func (d *simDisk) findUnsynced() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isLeft {
		return ""
	}
	for name, s := range d.segments {
		cached, err := os.ReadFile(filepath.Join(d.dir, "log", name))
		if err == nil && !bytes.Equal(bytes.TrimRight(cached, "\x00"), bytes.TrimRight(s.durable, "\x00")) {
			return name
		}
	}
	return ""
}

// sectorSize is the largest unit that a disk writes atomically.
const sectorSize = 512

// losePower discards unsynced data, except for the sectors for which keepsSector returns true. No
// process may be using the disk.
func (d *simDisk) losePower(keepsSector func() bool) error {
	for name, s := range d.segments {
		path := filepath.Join(d.dir, "log", name)
		cached, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			delete(d.segments, name)
			continue
		} else if err != nil {
			return err
		}

		durable := make([]byte, len(cached))
		copy(durable, s.durable)
		for at := 0; at < len(cached); at += sectorSize {
			if end := min(at+sectorSize, len(cached)); !bytes.Equal(durable[at:end], cached[at:end]) && keepsSector() {
				copy(durable[at:end], cached[at:end])
			}
		}
		s.durable, s.dirty = durable, nil
		if err := os.WriteFile(path, durable, 0o600); err != nil {
			return err
		}
	}
	return nil
}
