package process

import (
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// openerFiles are the descriptors of a process that has many, by inode, at one moment.
type openerFiles struct {
	readAt time.Duration // since boot, before the reading began
	files  map[File][]uint32
}

// The descriptors of at most maxOpeners processes are kept, each for openerTime. Questions about
// one opener come in bursts: one for each of its locks that another process waits for.
const (
	maxOpeners = 8
	openerTime = 2 * time.Second
)

// openerDescriptors returns the descriptors of a file that another process may have inherited from
// an opener. That process began at heirStart, in clock ticks. It can have inherited only what was
// open by then, so every later reading of the opener will do.
func (t *InheritanceCache) openerDescriptors(opener uint32, file File, heirStart uint64) []uint32 {
	t.mu.Lock()
	kept := t.openers[opener]
	t.mu.Unlock()
	if kept != nil && startedBefore(heirStart, kept.readAt) &&
		!slices.ContainsFunc(kept.files[file], func(fd uint32) bool { return !t.stillRefersTo(opener, fd, file) }) {
		return kept.files[file]
	}
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) // after an error the reading is never used again
	read := &openerFiles{readAt: time.Duration(now.Nano()), files: t.readFiles(opener)}
	if t.OpenFiles != nil && len(read.files) > fewDescriptors {
		t.keepOpener(opener, read)
	}
	return read.files[file]
}

func (t *InheritanceCache) keepOpener(opener uint32, read *openerFiles) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.openers == nil || len(t.openers) >= maxOpeners {
		t.openers = make(map[uint32]*openerFiles)
	}
	t.openers[opener] = read
	readAt := read.readAt // the timer must not keep the files
	time.AfterFunc(openerTime, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if kept := t.openers[opener]; kept != nil && kept.readAt == readAt {
			delete(t.openers, opener)
		}
	})
}
