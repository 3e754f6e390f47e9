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

// CacheTime returns how long the kernel may cache a name or attributes. It returns its argument, or
// 0 if the queue has fallen behind with its invalidations. Every timeout sent to the kernel must
// come from CacheTime, because the queue uses these timeouts to calculate when the whole cache will
// have expired.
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
func (v *Invalidation) expires() bool { return v.Kind == Entry || (v.Kind == Inode && v.Offset < 0) }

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

// forgetDropped stops [Queue.Wait] from waiting for discarded invalidations. A full queue discards
// invalidations, but they become unnecessary once the kernel's cache has expired. forgetDropped
// runs at that time.
func (q *Queue) forgetDropped() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.expiry.lowestDropped = noIndex
	q.wakeWaiters()
}

// MarkOverdue is for a FUSE handler that must reply before the invalidations up to the given log
// index have reached the kernel. It marks those invalidations as overdue, which disables caching
// until they have been sent.
//
// It also calls dropAttributes for each inode that a pending invalidation affects. For a name, that
// is its directory. An inode is skipped if an earlier call dropped its attributes and the kernel
// has cached nothing since.
func (q *Queue) MarkOverdue(index uint64, dropAttributes func(ino uint64)) {
	q.markMu.Lock()
	defer q.markMu.Unlock()
	for ino := range q.takeUnmarked(index) {
		dropAttributes(ino)
	}
}

// takeUnmarked marks the invalidations up to the given log index as overdue, which disables
// caching. It returns the inodes whose cached attributes may be stale, for [Queue.MarkOverdue] to
// drop. While caching stays disabled, later calls return only the inodes that have changed since.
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

// addInodes adds to a set the inodes whose cached attributes MarkOverdue must drop for v. These are
// the affected inode and its parent directory, v.Dir. The parent is included because the kernel
// cannot drop the attributes of an inode that it is still looking up. A path to that inode leads
// through the parent, so the kernel must then contact the daemon before reaching the inode.
func (v *Invalidation) addInodes(set map[uint64]bool) {
	set[v.Ino] = true
	if v.Dir != 0 {
		set[v.Dir] = true
	}
}

// Overdue returns the highest log index passed to [Queue.MarkOverdue]. It returns 0 once all
// invalidations up to that index have reached the kernel.
func (q *Queue) Overdue() uint64 {
	if index := q.overdue.Load(); !q.IsWritten(index) {
		return index
	}
	return 0
}
