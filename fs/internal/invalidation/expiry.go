package invalidation

import (
	"slices"
	"time"
)

// The kernel caches a name or attributes only for the timeout given in the reply. A queue that
// cannot write its invalidations in time, or is full, falls back on that: it allows no new caching
// until it has caught up, and makes waiters wait until everything already cached has expired.

const (
	// MaxLen is the length at which a [Queue] is full. A full Queue discards new invalidations of
	// names and attributes, but still accepts invalidations of pages.
	MaxLen = 1 << 16
	// replyMargin is added to each cache timeout, because the timeout starts only when the
	// requesting thread has received the reply.
	replyMargin = time.Second
)

// expiry tracks when the names and attributes in the kernel's cache expire.
type expiry struct {
	expiresAt     time.Time // when all cached names and attributes will have expired
	isBehind      bool      // caching is disabled, so expiresAt does not advance
	lowestDropped uint64    // lowest dropped index whose cache entries may be live, or noIndex
}

// CacheTime returns the cache timeout to put in a reply that contains a name or attributes. The
// result is the given maximum, or 0 while q is late in sending invalidations to the kernel. Every
// timeout sent to the kernel must come from CacheTime, so that q knows when the kernel's cache
// expires.
func (q *Queue) CacheTime(most time.Duration) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.expiry.isBehind || most <= 0 || q.Overdue() != 0 {
		return 0
	}
	if end := time.Now().Add(most + replyMargin); end.After(q.expiry.expiresAt) {
		q.expiry.expiresAt = end
	}
	return most
}

// expires reports whether everything that v invalidates would eventually expire from the kernel's
// cache anyway. That is true of names and attributes, but not of pages.
func (v *Invalidation) expires() bool { return v.Kind == Entry || v.Kind == Inode && v.Offset < 0 }

// fallBehind disables kernel caching, and returns the time left until the kernel's cache expires.
// It is called when [Queue.Wait] times out. If the invalidations up to the given log index have
// reached the kernel in the meantime, it does nothing and returns 0.
func (q *Queue) fallBehind(index uint64) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.IsWritten(index) {
		return 0
	}
	q.expiry.isBehind = true
	return time.Until(q.expiry.expiresAt)
}

// drop records that an invalidation for the given log index was discarded because the queue is
// full. Replies that wait for that invalidation then wait until the kernel's cache has expired. The
// caller holds mu.
func (q *Queue) drop(index uint64) {
	if index == 0 {
		return // no reply waits for it
	}
	q.expiry.isBehind = true
	left := time.Until(q.expiry.expiresAt)
	if left <= 0 {
		return
	}
	if q.expiry.lowestDropped == noIndex {
		time.AfterFunc(left, q.forgetDropped)
	}
	q.expiry.lowestDropped = min(q.expiry.lowestDropped, index)
	q.lowestUnwritten.Store(min(q.lowestUnwritten.Load(), index))
}

// forgetDropped wakes the Wait calls that are waiting for invalidations that a full queue has
// discarded. It runs once the kernel's cache has expired, which makes those invalidations
// unnecessary.
func (q *Queue) forgetDropped() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.expiry.lowestDropped = noIndex
	q.wakeWaiters()
}

// MarkOverdue records that a reply is about to overtake the invalidations up to the given log
// index. It disables caching until those invalidations have reached the kernel.
//
// It also calls dropAttributes for each inode that has a pending invalidation, and for the
// directory of each name that has one. It skips the inodes that an earlier call covered, unless the
// kernel has cached something since.
func (q *Queue) MarkOverdue(index uint64, dropAttributes func(ino uint64)) {
	q.markMu.Lock()
	defer q.markMu.Unlock()
	for ino := range q.takeUnmarked(index) {
		dropAttributes(ino)
	}
}

// takeUnmarked records that a reply is overtaking the invalidations up to the given log index. It
// returns the inodes whose cached attributes MarkOverdue must drop: those that have a pending
// invalidation and that an earlier call has not covered.
func (q *Queue) takeUnmarked(index uint64) map[uint64]bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	inodes := q.unmarkedInodes
	if inodes == nil {
		inodes = make(map[uint64]bool)
		for _, v := range slices.Concat(q.unwritten, q.queue) {
			v.addInodes(inodes)
		}
		if q.currentWrite != nil {
			q.currentWrite.addInodes(inodes)
		}
	}

	q.overdue.Store(max(q.overdue.Load(), index))
	q.unmarkedInodes = nil
	if q.Overdue() != 0 {
		q.unmarkedInodes = make(map[uint64]bool)
	}
	return inodes
}

// addInodes adds the inode that v affects, and its parent directory v.Dir, to a set. MarkOverdue
// drops the cached attributes of the inodes in that set. The kernel cannot drop the attributes of
// an inode that it is still looking up. Dropping the parent's covers that case, because every path
// to the inode leads through the parent.
func (v *Invalidation) addInodes(set map[uint64]bool) {
	set[v.Ino] = true
	if v.Dir != 0 {
		set[v.Dir] = true
	}
}

// Overdue returns the highest log index whose invalidations a reply has overtaken (see
// MarkOverdue). It returns 0 once all invalidations up to that index have reached the kernel.
func (q *Queue) Overdue() uint64 {
	if index := q.overdue.Load(); !q.IsWritten(index) {
		return index
	}
	return 0
}
