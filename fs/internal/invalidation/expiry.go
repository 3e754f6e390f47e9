package invalidation

import (
	"slices"
	"time"
)

// The kernel keeps a name or attributes only for the time that the reply has given them. A queue
// that cannot write its invalidations in time, or has no room for them, relies on that. It permits
// no more caching until it has caught up, and lets its waits last until all that was cached has
// expired.

const (
	// MaxLen is the length of the queue from which on invalidations of names and attributes are
	// dropped.
	MaxLen = 1 << 16
	// replyMargin is added to the time for which the kernel keeps something, since that time begins
	// only when the requesting thread has taken the reply.
	replyMargin = time.Second
)

// expiry is what a Queue knows of the times in the kernel's cache.
type expiry struct {
	expiresAt     time.Time // all cached names and attributes have expired then
	isBehind      bool      // nothing may be cached, so end stays as it is
	lowestDropped uint64    // the lowest index that was dropped and has not expired yet, or noIndex
}

// CacheTime returns for how long the kernel may keep the name or attributes of a reply: most, or 0
// while the queue is behind. Every such time must come from here.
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

// expires reports whether the kernel drops by itself, in time, all that v invalidates.
func (v *Invalidation) expires() bool { return v.Kind == Entry || v.Kind == Inode && v.Offset < 0 }

// fallBehind notes that a wait for an index has taken too long. It returns the time until the
// kernel's cache has expired.
func (q *Queue) fallBehind(index uint64) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.IsWritten(index) {
		return 0
	}
	q.expiry.isBehind = true
	return time.Until(q.expiry.expiresAt)
}

// drop notes an invalidation for which there is no room. It counts as unwritten until the kernel's
// cache has expired. The caller holds mu.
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

// forgetDropped is called when the kernel's cache has expired.
func (q *Queue) forgetDropped() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.expiry.lowestDropped = noIndex
	q.wakeWaiters()
}

// MarkOverdue notes that a reply has overtaken the invalidations up to an index. Nothing may be
// cached until they are written. It calls dropAttributes for the inodes of the unwritten ones: for
// a name its directory. It leaves out those of an earlier call if nothing was cached since.
func (q *Queue) MarkOverdue(index uint64, dropAttributes func(ino uint64)) {
	q.markMu.Lock()
	defer q.markMu.Unlock()
	for ino := range q.takeUnmarked(index) {
		dropAttributes(ino)
	}
}

// takeUnmarked makes an index overdue, and returns the inodes for MarkOverdue.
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

// addInodes adds the inodes of an invalidation to a set for MarkOverdue. The kernel cannot drop the
// attributes of an inode that it is still looking up, but every path to it leads through Dir.
func (v *Invalidation) addInodes(set map[uint64]bool) {
	set[v.Ino] = true
	if v.Dir != 0 {
		set[v.Dir] = true
	}
}

// Overdue returns the highest index of MarkOverdue, or 0 if all invalidations up to it are written.
func (q *Queue) Overdue() uint64 {
	if index := q.overdue.Load(); !q.IsWritten(index) {
		return index
	}
	return 0
}
