// Package stalecall tracks the threads whose system call got ESTALE because another process changed
// a name between the kernel's LOOKUP and the operation itself: either the node was removed, or a
// name that the call wanted to create now exists.
//
// After ESTALE, the kernel retries the call once, with a fresh LOOKUP of each path component. A
// second ESTALE is returned to the program, so the retry must not fail the same way. If the node is
// removed after the retry's LOOKUP, the name did refer to it at some point during the call, so the
// call may use the node like a file that was removed while open. The first attempt may not: its
// LOOKUP could have been cached long ago, and the program may already know about the removal.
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

// Table tracks one mount's system calls that are being retried after ESTALE. The zero value is
// empty.
type Table struct {
	count atomic.Int64 // length of calls
	mu    sync.Mutex
	calls map[uint32]Call // by thread
}

// Call records what a thread's system call has done since it got ESTALE.
type Call struct {
	since       time.Time
	awaitedName inotify.Name // see ExpectLookup; zero: none
	// Lookups holds the results of the thread's most recent LOOKUP or MKNOD requests, for up to two
	// different names. Lookups[1] is the newer.
	Lookups    [2]Lookup
	pinnedFile *PinnedFile // see SetPinnedFile; nil: none
	isOpening  bool        // see HoldDuringOpen
}

// PinnedFile is an NL lock that keeps a file from being deleted while the kernel retries a system
// call on it.
type PinnedFile struct {
	lock    lockd.Lock
	Release func() // idempotent
	timer   *time.Timer
}

// Pin keeps a file from being deleted for up to MaxRetryTime, by taking an NL lock on it. It
// returns nil if the lock could not be taken. The second result is false only if the file is gone.
func Pin(host *lockd.Host, c *lockd.Call, ino uint64) (kept *PinnedFile, exists bool) {
	kept = new(PinnedFile)
	if err := host.Lock(c, &kept.lock, lockd.Request{Ino: ino, Mode: queue.NL, Flags: queue.Expedite, Wait: MaxRetryTime}); err != nil {
		return nil, !errors.Is(err, state.NotFound)
	}
	kept.startReleaseTimer(host)
	return kept, true
}

// startReleaseTimer initializes the Release field, and schedules a call to it after MaxRetryTime.
func (k *PinnedFile) startReleaseTimer(host *lockd.Host) {
	k.Release = sync.OnceFunc(func() { host.Release(&k.lock) })
	k.timer = time.AfterFunc(MaxRetryTime, k.Release)
}

// A Lookup is the result of resolving a name: the name and the node that it referred to. The zero
// value means that no name has been resolved. This type is part of the [Handover].
type Lookup struct {
	Name inotify.Name
	Ino  uint64 // 0: the name does not exist
}

const (
	// MaxRetryTime is the longest that the kernel is assumed to take to retry a path walk after
	// ESTALE. After this time, a Table treats the system call as finished. The limit is generous,
	// because the walk may wait for a directory lock during a leader election or a reload.
	MaxRetryTime = 5 * time.Second

	// maxCalls is the table size at which Add starts purging expired entries.
	maxCalls = 64
)

// Add records that a thread's system call is about to get ESTALE. It ignores threads in other PID
// namespaces, whose ID is reported as 0.
func (t *Table) Add(thread uint32) {
	if thread == 0 {
		return
	}
	t.RemoveAndRelease(thread)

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

// ExpectLookup restarts the expiry of a thread's record when the thread next looks up the given
// name. RMDIR and RENAME need this after they get ESTALE. The kernel's retry must first wait for
// the directory lock, which can take longer than MaxRetryTime.
func (t *Table) ExpectLookup(thread uint32, name inotify.Name) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if call, ok := t.calls[thread]; ok {
		call.awaitedName = name
		t.calls[thread] = call
	}
}

// NoteLookup records the result of a LOOKUP or MKNOD, if the thread is retrying a system call after
// ESTALE. Later requests of that retry use the record to learn which nodes the kernel found.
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
		// The kernel looks a name up twice if it now refers to a different node. Count that once.
		if call.Lookups[1].Name != name {
			call.Lookups[0] = call.Lookups[1]
		}
		call.Lookups[1] = Lookup{name, ino}
		t.calls[thread] = call
	}
}

// Get returns a thread's call if the kernel is retrying it after ESTALE.
func (t *Table) Get(thread uint32) (Call, bool) {
	if t.count.Load() == 0 {
		return Call{}, false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	call, ok := t.calls[thread]
	return call, ok && !call.isExpired()
}

// Remove deletes the record of a thread's retried system call. The record may include a lock that
// keeps a file from being deleted (see [PinnedFile]). The returned function releases that lock, and
// the caller must invoke it once the file may safely be deleted.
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

// RemoveAndRelease is like Remove, but releases the record's [PinnedFile] immediately.
func (t *Table) RemoveAndRelease(thread uint32) {
	releaseFile := t.Remove(thread)
	releaseFile()
}

// SetPinnedFile stores a [PinnedFile] in the record of a thread that is retrying a system call
// after ESTALE. It releases the thread's previous PinnedFile, if any.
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

// NoteReply records a reply to a thread's request. Any reply but ESTALE means that the kernel will
// not retry the system call. NoteReply then deletes the call's record, and releases any lock that
// [Pin] took for it.
func (t *Table) NoteReply(thread uint32, st fuse.Status) {
	if st != fuse.Status(syscall.ESTALE) {
		t.RemoveAndRelease(thread)
	}
}

// HoldDuringOpen keeps a thread's record, including its [PinnedFile], from expiring while an OPEN
// waits for a lock. The record shows that the OPEN is a retry after ESTALE, which a new daemon must
// know if it replays the OPEN after a reload. The caller must invoke the returned function when the
// OPEN completes.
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
		// If isOpening is clear, the OPEN itself got ESTALE, and the entry belongs to that new
		// retry.
		if call, _ := t.Get(thread); call.isOpening {
			t.RemoveAndRelease(thread)
		}
	}
}

// age returns the time since the system call got ESTALE, which determines when c expires. It
// returns 0 while the call has an OPEN in progress, so that c does not expire during a wait for a
// lock.
func (c Call) age() time.Duration {
	if c.isOpening {
		return 0
	}
	return time.Since(c.since)
}

func (c Call) isExpired() bool { return c.age() > MaxRetryTime }

// IsFor reports whether the kernel's retry after ESTALE targets the given resource, judging by the
// most recent LOOKUP. It also returns true if there was no LOOKUP, as when opening through
// /proc/self/fd.
func (c Call) IsFor(ino uint64) bool {
	return c.Lookups[1].Ino == ino || c.Lookups[1] == Lookup{}
}

// FoundNoName reports whether the most recent LOOKUP since the ESTALE found nothing. Only a system
// call that creates the name would continue after such a result.
func (c Call) FoundNoName() bool { return c.Lookups[1].Ino == 0 }

func doNothing() {}
