// Package invalidation queues the invalidations of one mount: the notifications by which a FUSE
// daemon makes the kernel drop what it has cached of a file, or of a name in a directory.
//
// Some of them block in the kernel: that of a name while the kernel holds the directory's lock for
// a request of the daemon, that of pages while a cached READ of the file is unanswered. So a
// [Queue] writes them from a goroutine of its own, and a reply that must not overtake them waits
// for it. If the queue falls behind, the reply waits until the kernel's cache has expired instead:
// see expiry.go. [KnownDirs], [AbsentNames] and [ChangedDirs] let a mount leave out invalidations
// that are not needed.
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

// Queue writes the invalidations of one mount in the order in which they were queued, from a
// goroutine of its own. Queueing never blocks, so it may be done under a mutex and by the goroutine
// that applies the log. The queue holds at most one invalidation for each inode and each name: a
// later one is merged into it. Those of names and attributes have a limit: see [MaxLen].
//
// Each invalidation carries the index of the log entry that caused it, or 0. Wait waits until all
// those up to an index have been written.
type Queue struct {
	write func(*Invalidation) // writes one; may block

	lowestUnwritten atomic.Uint64 // the lowest index that is not written yet, or noIndex
	overdue         atomic.Uint64 // see MarkOverdue

	markMu sync.Mutex // held during MarkOverdue

	mu           sync.Mutex
	queue        []*Invalidation
	lowestQueued uint64 // the lowest index in queue, or noIndex
	// the invalidations in queue, without the taken ones, which are being written
	bySubject    map[subject]*Invalidation
	waiters      []waiter // by index
	closed       bool
	paused       chan struct{}   // see Paused; nil: there was no call since the last Resume
	unwritten    []*Invalidation // the taken invalidations whose write has not begun
	currentWrite *Invalidation   // the one that is being written, or nil
	// the lowest index of a taken invalidation that is not written yet, or noIndex
	lowestTaken    uint64
	expiry         expiry
	unusedNames    []Name          // see DropUnused
	unmarkedInodes map[uint64]bool // inodes that were queued since MarkOverdue, while some are overdue

	gate pause.Gate    // passed before each write
	wake chan struct{} // capacity 1
	stop chan struct{}
	done sync.WaitGroup
}

// smallBatch is the number of invalidations up to which the queue uses its map again.
const smallBatch = 64

// noIndex stands for the lowest index of no invalidations.
const noIndex = math.MaxUint64

// Kind says what an invalidation drops.
type Kind uint8

const (
	Inode Kind = iota // attributes of an inode, and a range of its pages
	Entry             // a name in a directory
	Value             // all pages and the attributes of a file whose value has changed

	dropped // only in a [Pending]: it stands for all invalidations that were dropped
)

// subject is the object of an invalidation. Two invalidations of one subject are merged.
type subject struct {
	Kind Kind
	Ino  uint64 // the inode; for Entry the directory
	Name string // for Entry
	// for Inode and Value: the directory in which the kernel may be looking the inode up, or 0
	Dir uint64
}

// Invalidation is one notification to the kernel.
type Invalidation struct {
	subject
	// for Inode: the range of pages; Offset -1: only the attributes; Length 0: to the end
	Offset, Length int64
	Flags          uint32 // for Entry

	index uint64 // of the log entry that caused it, or 0
	// the lowest index of those that were taken with it and come after it, or noIndex
	lowestNext uint64
}

// Name is a name in a directory.
type Name struct {
	Parent uint64
	Name   string
}

// waiter is a call of Wait.
type waiter struct {
	index uint64
	done  chan struct{}
}

// New returns a queue that writes by a function, which may block. It writes nothing before Start.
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

// NewClosed returns a queue that drops each invalidation, for a file system without a kernel.
func NewClosed() *Queue {
	q := New(nil)
	q.Close()
	return q
}

// Inode queues the invalidation of an inode's attributes, and of its pages from an offset on for
// length bytes (0: to the end). Offset -1 leaves the pages. Two different ranges of one inode
// become the whole file.
func (q *Queue) Inode(index, ino uint64, offset, length int64) {
	q.InodeIn(index, 0, ino, offset, length)
}

// InodeIn is Inode for an inode that the kernel may be looking up in a directory. The reply to that
// LOOKUP or READDIRPLUS can have the attributes from before the change, so the invalidation must
// not overtake it.
func (q *Queue) InodeIn(index, dir, ino uint64, offset, length int64) {
	q.add(&Invalidation{subject: subject{Kind: Inode, Ino: ino, Dir: dir}, index: index, Offset: offset, Length: length})
}

// Value queues the invalidation of the pages and attributes of a file whose value was changed by
// another host or through another mount. dir is as for InodeIn.
func (q *Queue) Value(index, dir, ino uint64) {
	q.add(&Invalidation{subject: subject{Kind: Value, Ino: ino, Dir: dir}, index: index})
}

// Entry queues the invalidation of a name in a directory.
func (q *Queue) Entry(index, parent uint64, name string, flags uint32) {
	q.add(&Invalidation{subject: subject{Kind: Entry, Ino: parent, Name: name}, index: index, Flags: flags})
}

// Len returns the number of invalidations whose write has not begun.
func (q *Queue) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.queue) + len(q.unwritten)
}

// DropUnused makes the kernel drop a name that is right, but takes memory. Such names are written
// between the other invalidations, each of which waits for one of them at most. DropUnused returns
// false if there is no room for the name.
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

// IsWritten reports whether every invalidation up to index has been written, or was dropped and is
// not needed any more. It costs one atomic load.
func (q *Queue) IsWritten(index uint64) bool {
	return q.lowestUnwritten.Load() > index
}

// Wait waits until every invalidation up to index that was queued before the call has been written.
// It returns false when cancel is closed, or when the timeout is over and all names and attributes
// that the kernel had cached have expired. Pages do not expire.
//
// A request handler whose reply shows a change of the log calls Wait with the index of that change.
// If IsWritten is false it must call conn.Loop.Park first. A handler must not call Wait if the
// kernel holds a directory's lock for its request (LOOKUP, MKNOD, MKDIR, UNLINK, RMDIR, RENAME,
// SETATTR), nor for a cached READ: the invalidation may be waiting for that very reply.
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

// waitersBefore returns the number of waiters with a lower index. The caller holds mu.
func (q *Queue) waitersBefore(index uint64) int {
	n, _ := slices.BinarySearchFunc(q.waiters, index, func(w waiter, index uint64) int { return cmp.Compare(w.index, index) })
	return n
}

// removeWaiter reports whether the wait had not ended yet.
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

// push queues an invalidation, or merges it into that of the same subject. The caller holds mu.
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

// merge extends v, which is not written yet, so that it covers w too.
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

// takeAll empties the queue, and takes one unused name after it. An invalidation that is queued
// from then on is never merged into one of the taken ones: it may be of a change that came after
// the write has begun.
func (q *Queue) takeAll() []*Invalidation {
	q.mu.Lock()
	defer q.mu.Unlock()
	taken := q.queue
	if len(q.unusedNames) > 0 {
		name := q.unusedNames[0]
		q.unusedNames = q.unusedNames[1:]
		taken = append(taken, &Invalidation{subject: subject{Kind: Entry, Ino: name.Parent, Name: name.Name}})
		q.wakeWriter() // for the next one
	}
	q.queue, q.unwritten, q.lowestTaken, q.lowestQueued = nil, taken, q.lowestQueued, noIndex
	if len(taken) > smallBatch {
		// clear takes as long as the map ever was large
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

// startWrite notes the next write, and what follows it. It returns false if the queue is closed.
func (q *Queue) startWrite(v *Invalidation, rest []*Invalidation) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.currentWrite, q.unwritten = v, rest
	return !q.closed
}

// finishWrite notes that v has been written.
func (q *Queue) finishWrite(v *Invalidation) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.currentWrite, q.lowestTaken = nil, v.lowestNext
	q.wakeWaiters()
}

// wakeWaiters ends the waits for which nothing is left to do. The caller holds mu.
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

// Start starts the goroutine that writes. After Close it does nothing.
func (q *Queue) Start() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	q.done.Go(q.run)
}

// Close drops what is queued and ends all calls of Wait. It returns when the write that is under
// way has ended. A second call is harmless.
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
