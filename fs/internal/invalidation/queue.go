// Package invalidation queues a mount's invalidations: the notifications with which a FUSE daemon
// makes the kernel drop a cached inode or directory entry.
//
// Some invalidations block in the kernel. Invalidating a name blocks while its directory is locked
// for a request to the daemon, and invalidating pages blocks while a cached READ of the file is
// pending. A [Queue] therefore writes them from a dedicated goroutine, and a reply that must not
// overtake them waits for the queue. If the queue falls behind, the reply instead waits until the
// kernel's cache has expired: see expiry.go. Package kernelcache decides what to invalidate.
package invalidation

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/fs/internal/pause"
)

// Queue writes one mount's invalidations in order, from a dedicated goroutine. Adding to it never
// blocks, so it is safe to do while holding a mutex or applying the log. The queue holds at most
// one invalidation per inode or name, and merges later ones into it. The number of name and
// attribute invalidations is limited: see [MaxLen].
//
// Each invalidation carries the index of the log entry that caused it, or 0. Wait blocks until all
// invalidations up to a given index have been written.
type Queue struct {
	write func(*Invalidation) // writes one invalidation to the kernel; may block

	lowestUnwritten atomic.Uint64 // the lowest index that is not written yet, or noIndex
	overdue         atomic.Uint64 // see MarkOverdue

	markMu sync.Mutex // held during MarkOverdue

	mu           sync.Mutex
	queue        []*Invalidation
	lowestQueued uint64 // the lowest index in queue, or noIndex
	// bySubject indexes the queued invalidations by the inode or name that they apply to. It
	// excludes the batch that the writer goroutine has already taken.
	bySubject    map[subject]*Invalidation
	waiters      []waiter // sorted by index
	closed       bool
	paused       chan struct{}   // see Paused; nil until it is needed
	unwritten    []*Invalidation // the rest of the writer's batch, not yet started
	currentWrite *Invalidation   // the invalidation being written, or nil
	// lowestTaken is the lowest log index among the invalidations that the writer goroutine has
	// dequeued but not yet sent to the kernel, or noIndex.
	lowestTaken    uint64
	expiry         expiry
	unusedNames    []Name          // see DropUnused
	unmarkedInodes map[uint64]bool // inodes queued since the last MarkOverdue; nil unless overdue

	gate pause.Gate    // entered before each write
	wake chan struct{} // capacity 1
	stop chan struct{}
	done sync.WaitGroup
}

// smallBatch is the batch size up to which the bySubject map is cleared and reused. After a larger
// batch, the map is reallocated.
const smallBatch = 64

// noIndex stands in for the lowest log index when there are no invalidations. It is higher than any
// real index.
const noIndex = math.MaxUint64

// Kind says what an invalidation drops.
type Kind uint8

const (
	Inode Kind = iota // attributes of an inode, and a range of its pages
	Entry             // a name in a directory
	Value             // all pages and the attributes of a file whose value has changed

	dropped // used only in a [Pending], to represent all dropped invalidations
)

// subject identifies what an invalidation applies to. Invalidations with the same subject are
// merged.
type subject struct {
	Kind Kind
	Ino  uint64 // the inode; for Entry the directory
	Name string // for Entry
	// Dir is the parent directory of Ino, or 0. It lets the invalidation wait for a concurrent
	// LOOKUP, whose reply could carry stale attributes. It is used only for the kinds Inode and
	// Value.
	Dir uint64
}

// Invalidation is one notification to the kernel.
type Invalidation struct {
	subject
	// Offset and Length are the byte range of pages that an Inode invalidation drops. An Offset of
	// -1 drops only the attributes, and a Length of 0 means to the end of the file.
	Offset, Length int64
	Flags          uint32 // for Entry

	index uint64 // index of the log entry that caused it, or 0
	// lowestNext is the lowest log index among the invalidations that follow this one in its batch,
	// or noIndex.
	lowestNext uint64
}

// Name is a name in a directory.
type Name struct {
	Parent uint64
	Name   string
}

// waiter is a blocked call to Wait.
type waiter struct {
	index uint64
	done  chan struct{}
}

// New returns a queue that calls write, which may block, for each invalidation. It writes nothing
// until Start is called.
func New(write func(*Invalidation)) *Queue {
	q := &Queue{
		write:        write,
		bySubject:    make(map[subject]*Invalidation),
		wake:         make(chan struct{}, 1),
		stop:         make(chan struct{}),
		lowestQueued: noIndex,
		lowestTaken:  noIndex,
		expiry:       expiry{lowestDropped: noIndex},
	}
	q.lowestUnwritten.Store(noIndex)
	return q
}

// NewClosed returns a queue that discards every invalidation, for a file system that is not
// mounted.
func NewClosed() *Queue {
	q := New(nil)
	q.Close()
	return q
}

// Inode queues an invalidation of an inode's attributes and a byte range of its pages, for the log
// entry at the given index. A length of 0 extends the range to the end of the file. An offset of -1
// invalidates only the attributes. If a different range of the inode is already queued, the whole
// file is invalidated.
func (q *Queue) Inode(index, ino uint64, offset, length int64) {
	q.InodeIn(index, 0, ino, offset, length)
}

// InodeIn is like [Queue.Inode], but the invalidation also waits for any concurrent lookup in the
// directory dir. Otherwise the reply to a LOOKUP or READDIRPLUS could arrive after the invalidation
// and leave stale attributes in the cache.
func (q *Queue) InodeIn(index, dir, ino uint64, offset, length int64) {
	q.add(&Invalidation{subject: subject{Kind: Inode, Ino: ino, Dir: dir}, index: index, Offset: offset, Length: length})
}

// Value queues an invalidation of the pages and attributes of a file whose value was changed on
// another host or through another mount. If dir is not 0, the invalidation waits for concurrent
// lookups in that directory, as in [Queue.InodeIn].
func (q *Queue) Value(index, dir, ino uint64) {
	q.add(&Invalidation{subject: subject{Kind: Value, Ino: ino, Dir: dir}, index: index})
}

// Entry queues the invalidation of a name in a directory.
func (q *Queue) Entry(index, parent uint64, name string, flags uint32) {
	q.add(&Invalidation{subject: subject{Kind: Entry, Ino: parent, Name: name}, index: index, Flags: flags})
}

// Len returns the number of invalidations that are waiting to be written.
func (q *Queue) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.queue) + len(q.unwritten)
}

// DropUnused asks the kernel to evict a name from its cache to free memory, even though the name is
// not stale. Such requests have low priority: at most one is sent between batches of real
// invalidations. DropUnused returns false if too many are already queued.
func (q *Queue) DropUnused(name Name) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed || len(q.unusedNames) >= MaxLen {
		return false
	}
	q.unusedNames = append(q.unusedNames, name)
	q.wakeWriter()
	return true
}

// IsWritten reports whether every invalidation up to the given log index has been sent to the
// kernel. Discarded invalidations are ignored after the kernel's cache has expired. IsWritten costs
// one atomic load.
func (q *Queue) IsWritten(index uint64) bool {
	return q.lowestUnwritten.Load() > index
}

// Wait blocks until the invalidations already queued, up to the given log index, have been sent to
// the kernel. It returns false if it gives up, which happens in two cases:
//
//   - The cancel channel is closed.
//   - The timeout has passed, and all cached names and attributes have expired. The kernel may
//     still have stale pages, because pages do not expire.
//
// A handler whose reply reveals a change calls Wait with that change's log index. If IsWritten is
// false, the handler must call conn.Loop.Park first.
//
// A handler must not call Wait while the kernel holds a page or directory lock for its request. An
// invalidation may need the same lock, which would cause a deadlock. This rules out LOOKUP, MKNOD,
// MKDIR, UNLINK, RMDIR, RENAME, SETATTR, and any READ that fills the page cache.
func (q *Queue) Wait(index uint64, cancel <-chan struct{}, timeout time.Duration) bool {
	if q.IsWritten(index) {
		return true
	}

	q.mu.Lock()
	if q.IsWritten(index) || q.closed {
		q.mu.Unlock()
		return true
	}
	w := waiter{index, make(chan struct{})}
	q.waiters = slices.Insert(q.waiters, q.waitersBefore(index+1), w)
	q.mu.Unlock()

	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for {
		select {
		case <-w.done:
			return true
		case <-cancel:
			return !q.removeWaiter(w)
		case <-timer.C:
		}

		left := q.fallBehind(index)
		if left <= 0 {
			return !q.removeWaiter(w)
		}
		timer.Reset(left)
	}
}

// waitersBefore returns how many waiters are waiting for a log index below the given one. The
// caller holds mu.
func (q *Queue) waitersBefore(index uint64) int {
	n, _ := slices.BinarySearchFunc(q.waiters, index, func(w waiter, index uint64) int { return cmp.Compare(w.index, index) })
	return n
}

// removeWaiter unregisters a waiter. It returns false if the waiter has already been woken.
func (q *Queue) removeWaiter(w waiter) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range q.waiters {
		if q.waiters[i].done == w.done {
			q.waiters = append(q.waiters[:i], q.waiters[i+1:]...)
			return true
		}
	}
	return false
}

func (q *Queue) add(v *Invalidation) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed:
	case len(q.queue) >= MaxLen && v.expires() && q.bySubject[v.subject] == nil:
		q.drop(v.index)
	default:
		q.push(v)
	}
}

// push queues an invalidation, or merges it into a queued one for the same inode or name. The
// caller holds mu.
func (q *Queue) push(v *Invalidation) {
	if queued := q.bySubject[v.subject]; queued != nil {
		queued.merge(v)
	} else {
		q.bySubject[v.subject] = v
		q.queue = append(q.queue, v)
		if q.unmarkedInodes != nil {
			v.addInodes(q.unmarkedInodes)
		}
	}
	if v.index != 0 {
		q.lowestQueued = min(q.lowestQueued, v.index)
		q.lowestUnwritten.Store(min(q.lowestUnwritten.Load(), v.index))
	}
	q.wakeWriter()
}

func (q *Queue) wakeWriter() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// merge widens the unwritten invalidation v so that it also covers w.
func (v *Invalidation) merge(w *Invalidation) {
	switch {
	case v.index == 0:
		v.index = w.index
	case w.index != 0:
		v.index = min(v.index, w.index)
	}
	v.Flags &= w.Flags
	switch {
	case w.Offset < 0: // an invalidation of pages drops the attributes too
	case v.Offset < 0:
		v.Offset, v.Length = w.Offset, w.Length
	case v.Offset != w.Offset || v.Length != w.Length:
		v.Offset, v.Length = 0, 0
	}
}

// run writes the queued invalidations until the queue is closed.
func (q *Queue) run() {
	for {
		select {
		case <-q.stop:
			return
		case <-q.wake:
		}
		taken := q.takeAll()
		for i, v := range taken {
			if !q.gate.Enter(q.stop) {
				return
			}
			isOpen := q.startWrite(v, taken[i+1:])
			if isOpen {
				q.write(v)
				q.finishWrite(v)
			}
			q.gate.Leave()
			if !isOpen {
				return
			}
		}
	}
}

// takeAll removes all queued invalidations and returns them as a batch. The batch also includes one
// of the names passed to DropUnused, if any are left.
//
// New invalidations are never merged into this batch, because it may already be on its way to the
// kernel and would then miss the newer change.
func (q *Queue) takeAll() []*Invalidation {
	q.mu.Lock()
	defer q.mu.Unlock()
	taken := q.queue
	if len(q.unusedNames) > 0 {
		name := q.unusedNames[0]
		q.unusedNames = q.unusedNames[1:]
		taken = append(taken, &Invalidation{subject: subject{Kind: Entry, Ino: name.Parent, Name: name.Name}})
		q.wakeWriter() // come back for the next unused name
	}

	q.queue = nil
	q.unwritten = taken
	q.lowestTaken = q.lowestQueued
	q.lowestQueued = noIndex
	if len(taken) > smallBatch {
		// The cost of clear depends on the map's peak size, so replace a map that has grown.
		q.bySubject = make(map[subject]*Invalidation)
	}
	clear(q.bySubject)

	lowest := uint64(noIndex)
	for i := len(taken) - 1; i >= 0; i-- {
		taken[i].lowestNext = lowest
		if index := taken[i].index; index != 0 {
			lowest = min(lowest, index)
		}
	}
	return taken
}

// startWrite records which invalidation is being written, and which ones remain in its batch. It
// returns false if the queue is closed.
func (q *Queue) startWrite(v *Invalidation, rest []*Invalidation) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.currentWrite, q.unwritten = v, rest
	return !q.closed
}

// finishWrite records that v has been written, and wakes the waiters that were blocked on it.
func (q *Queue) finishWrite(v *Invalidation) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.currentWrite, q.lowestTaken = nil, v.lowestNext
	q.wakeWaiters()
}

// wakeWaiters wakes the Wait calls whose invalidations have all been sent to the kernel, and
// updates lowestUnwritten. If caching was disabled because the queue fell behind, wakeWaiters
// enables it again once the queue is empty. The caller holds mu.
func (q *Queue) wakeWaiters() {
	if q.closed {
		return
	}
	lowest := min(q.lowestTaken, q.lowestQueued, q.expiry.lowestDropped)
	q.lowestUnwritten.Store(lowest)
	if q.Overdue() == 0 {
		q.unmarkedInodes = nil
	}
	if lowest == noIndex && len(q.queue)+len(q.unwritten) == 0 {
		q.expiry.isBehind = false
	}

	ended := q.waitersBefore(lowest)
	for _, w := range q.waiters[:ended] {
		close(w.done)
	}
	q.waiters = q.waiters[ended:]
}

// Start starts the writer goroutine. It does nothing after Close.
func (q *Queue) Start() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	q.done.Go(q.run)
}

// Close discards all queued invalidations, wakes all waiters, and waits for the write in progress
// to finish. It is safe to call Close twice.
func (q *Queue) Close() {
	q.mu.Lock()
	if !q.closed {
		q.closed = true
		close(q.stop)
		q.queue = nil
		clear(q.bySubject)
		q.lowestUnwritten.Store(noIndex)
		for _, w := range q.waiters {
			close(w.done)
		}
		q.waiters = nil
	}
	q.mu.Unlock()
	q.done.Wait()
}
