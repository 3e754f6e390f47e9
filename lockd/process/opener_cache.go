package process

import (
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// openerFiles caches the descriptors of a lock file's opener, grouped by inode. They are compared
// with other processes' descriptors to recognize heirs.
type openerFiles struct {
	// mu is held while the descriptors are read from /proc, so that concurrent queries share one
	// read.
	mu      sync.Mutex
	readAt  time.Duration // time since boot, taken just before the read
	files   map[File][]uint32
	hasMany bool // if false, the descriptors are reread for every query
}

// openerCacheTTL is how long to cache the descriptors of a lock file's opener. They are needed in
// bursts, once for each of the opener's contended locks.
const openerCacheTTL = 2 * time.Second

// openerDescriptors returns the opener's descriptors for a file, for comparison with those of a
// possible heir. heirStart is the heir's start time, in clock ticks.
//
// The result may come from a cache. A process inherits descriptors only when it starts, so a list
// that was cached after heirStart is recent enough.
func (t *InheritanceCache) openerDescriptors(opener uint32, file File, heirStart uint64) []uint32 {
	if t.OpenFiles == nil {
		return t.readFiles(opener)[file]
	}
	o := t.openerOf(opener)
	o.mu.Lock()
	defer o.mu.Unlock()
	isMoved := func(fd uint32) bool { return !t.stillRefersTo(opener, fd, file) }
	if !o.hasMany || !startedBefore(heirStart, o.readAt) || slices.ContainsFunc(o.files[file], isMoved) {
		var now unix.Timespec
		// On error, readAt is 0, so the snapshot is never reused.
		_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now)
		o.readAt, o.files = time.Duration(now.Nano()), t.readFiles(opener)
		o.hasMany = countDescriptors(o.files) > fewDescriptors
	}
	return o.files[file]
}

// openerOf returns the cache entry for a process that has opened a lock file, creating the entry if
// necessary. A new entry expires after openerCacheTTL.
func (t *InheritanceCache) openerOf(pid uint32) *openerFiles {
	t.mu.Lock()
	defer t.mu.Unlock()
	if o := t.openers[pid]; o != nil {
		return o
	}
	if t.openers == nil {
		t.openers = make(map[uint32]*openerFiles)
	}
	t.openers[pid] = new(openerFiles)
	time.AfterFunc(openerCacheTTL, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.openers, pid)
	})
	return t.openers[pid]
}
