package process

import (
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// openerFiles are the descriptors of a process by inode, at one moment.
type openerFiles struct {
	// held while they are read, so that a thousand questions wait for one reading
	mu      sync.Mutex
	readAt  time.Duration // since boot, before the reading began
	files   map[File][]uint32
	hasMany bool // else they are read for each question
}

// openerCacheTTL is how long the descriptors of an opener are kept. Questions about one opener come in
// bursts: one for each of its locks that another process waits for.
const openerCacheTTL = 2 * time.Second

// openerDescriptors returns the descriptors of a file that another process may have inherited from
// an opener. That process began at heirStart, in clock ticks. It can have inherited only what was
// open by then, so every later reading of the opener will do.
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
		// after an error the reading is not used again
		_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now)
		o.readAt, o.files = time.Duration(now.Nano()), t.readFiles(opener)
		o.hasMany = countDescriptors(o.files) > fewDescriptors
	}
	return o.files[file]
}

// openerOf returns the entry of an opener, which is kept for openerTime.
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
