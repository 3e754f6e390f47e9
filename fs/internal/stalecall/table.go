// Package stalecall remembers the threads whose system call got ESTALE, because another process
// changed a name between the kernel's LOOKUP and the operation: the node was removed, or a name
// that the call wanted to make exists.
//
// After ESTALE the kernel repeats the path walk once, with a new LOOKUP of each name. A second
// ESTALE goes to the program. So the repeated call must not fail for the same reason again. If a
// node was removed since the LOOKUP of the repeated call, the name meant this node during the call,
// and the call gets it like a file that is removed while it is open. The first call does not get
// it: the kernel may have cached that LOOKUP long ago, and the program may know of the removal.
package stalecall

import (
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// Table has the calls of one mount. The zero value is empty.
type Table struct {
	count atomic.Int64 // length of calls
	mu    sync.Mutex
	calls map[uint32]Call // by thread
}

// Call is a thread's call since its ESTALE.
type Call struct {
	since       time.Time
	awaitedName inotify.Name // see ExpectLookup; zero: none
	// the results of its last LOOKUPs and MKNODs of different names, the newest last
	Lookups    [2]Lookup
	pinnedFile *PinnedFile // see KeepFile; nil: none
	isOpening  bool        // see HoldDuringOpen
}

// PinnedFile is a lock in NL that keeps a file from being removed.
type PinnedFile struct {
	lock    lockd.Lock
	Release func() // may be called more than once
	timer   *time.Timer
}

// Pin takes NL on a file, for MaxTime at most. kept is nil if that fails.
func Pin(host *lockd.Host, c *lockd.Call, ino uint64) (kept *PinnedFile, exists bool) {
	kept = new(PinnedFile)
	if err := host.Lock(c, &kept.lock, lockd.Request{Ino: ino, Mode: queue.NL, Flags: queue.Expedite, Wait: MaxRetryTime}); err != nil {
		return nil, !errors.Is(err, state.NotFound)
	}
	kept.startReleaseTimer(host)
	return kept, true
}

// startReleaseTimer arranges that the lock is released after MaxTime at the latest.
func (k *PinnedFile) startReleaseTimer(host *lockd.Host) {
	k.Release = sync.OnceFunc(func() { host.Release(&k.lock) })
	k.timer = time.AfterFunc(MaxRetryTime, k.Release)
}

// Lookup is the node that a name was found to be, also in a [Handover]. The zero value is no
// result.
type Lookup struct {
	Name inotify.Name
	Ino  uint64 // 0: the name does not exist
}

const (
	// MaxRetryTime bounds the time that the kernel needs to repeat a path walk. After it the entry
	// belongs to a call that has ended. The walk may wait for the lock of a directory during an
	// election, or during a take-over.
	MaxRetryTime = 5 * time.Second

	// maxCalls is the number of entries from which on expired ones are deleted.
	maxCalls = 64
)

// Add notes that a thread's call gets ESTALE. It ignores threads of other PID namespaces, which
// have no known ID.
func (t *Table) Add(thread uint32) {
	if thread == 0 {
		return
	}
	t.Remove(thread)()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.calls == nil {
		t.calls = make(map[uint32]Call)
	}
	if len(t.calls) >= maxCalls {
		for thread, call := range t.calls {
			if call.isExpired() {
				delete(t.calls, thread)
			}
		}
	}
	t.calls[thread] = Call{since: time.Now()}
	t.count.Store(int64(len(t.calls)))
}

// ExpectLookup lets the time of a thread's call begin again at its next LOOKUP of a name. For RMDIR
// and RENAME the kernel first takes the lock of the directory, which other calls may hold for
// longer than MaxTime.
func (t *Table) ExpectLookup(thread uint32, name inotify.Name) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if call, ok := t.calls[thread]; ok {
		call.awaitedName = name
		t.calls[thread] = call
	}
}

// NoteLookup notes the answer to a LOOKUP or MKNOD of a thread.
func (t *Table) NoteLookup(thread uint32, name inotify.Name, ino uint64) {
	if t.count.Load() == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if call, ok := t.calls[thread]; ok {
		if call.awaitedName == name {
			call.since, call.awaitedName = time.Now(), inotify.Name{}
		}
		// the kernel looks a name up twice if its meaning has changed
		if call.Lookups[1].Name != name {
			call.Lookups[0] = call.Lookups[1]
		}
		call.Lookups[1] = Lookup{name, ino}
		t.calls[thread] = call
	}
}

// Get returns the call of a thread if the kernel is repeating it after an ESTALE.
func (t *Table) Get(thread uint32) (Call, bool) {
	if t.count.Load() == 0 {
		return Call{}, false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	call, ok := t.calls[thread]
	return call, ok && !call.isExpired()
}

// Remove deletes the call of a thread. The caller calls releaseFile when the file that was kept for
// it may be removed.
func (t *Table) Remove(thread uint32) (releaseFile func()) {
	if t.count.Load() == 0 {
		return doNothing
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	call := t.calls[thread]
	delete(t.calls, thread)
	t.count.Store(int64(len(t.calls)))
	if call.pinnedFile == nil {
		return doNothing
	}
	return call.pinnedFile.Release
}

// SetPinnedFile notes that a file is kept for a thread, in place of any other one.
func (t *Table) SetPinnedFile(thread uint32, kept *PinnedFile) {
	t.mu.Lock()
	call, ok := t.calls[thread]
	former := call.pinnedFile
	if ok {
		call.pinnedFile, call.since = kept, time.Now()
		t.calls[thread] = call
	}
	t.mu.Unlock()
	if former != nil {
		former.Release()
	}
}

// NoteReply deletes the call of a thread unless the reply is ESTALE again.
func (t *Table) NoteReply(thread uint32, st fuse.Status) {
	if st != fuse.Status(syscall.ESTALE) {
		t.Remove(thread)()
	}
}

// HoldDuringOpen keeps the call of a thread, and its file, for as long as its OPEN waits for the
// lock. The next daemon may have to go on with it. The caller calls opened at the end of the OPEN.
func (t *Table) HoldDuringOpen(thread uint32) (opened func()) {
	call, repeated := t.Get(thread)
	if !repeated {
		return t.Remove(thread)
	}
	if call.pinnedFile != nil {
		call.pinnedFile.timer.Stop()
	}
	call.isOpening = true
	t.mu.Lock()
	defer t.mu.Unlock()
	t.calls[thread] = call
	return func() {
		// else the OPEN got ESTALE, which began another call
		if call, _ := t.Get(thread); call.isOpening {
			t.Remove(thread)()
		}
	}
}

// age returns the time since the call's ESTALE, or 0 during its OPEN.
func (c Call) age() time.Duration {
	if c.isOpening {
		return 0
	}
	return time.Since(c.since)
}

func (c Call) isExpired() bool { return c.age() > MaxRetryTime }

// IsFor reports whether the call is about this resource: it found the resource by the last name, or
// looked up no name at all, as by /proc/self/fd.
func (c Call) IsFor(ino uint64) bool {
	return c.Lookups[1].Ino == ino || c.Lookups[1] == Lookup{}
}

// FoundNoName reports whether the last name did not exist, so that the call is about to make it.
func (c Call) FoundNoName() bool { return c.Lookups[1].Ino == 0 }

func doNothing() {}
