package table

import (
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
)

// This file decides when the host gives up a host lock that it has cached: when another host
// recalls it, when it is not worth caching, and when it has been idle for too long.

// shouldLower reports whether the host lock is to be lowered to the mode in use.
func (t *Table) shouldLower(r *resource, use, has queue.Mode, next queue.Entry[*Lock], waiting bool) bool {
	if use == has {
		return false
	}
	wouldUnblock := func(wanted queue.Mode) bool {
		return !queue.Compatible(has, wanted) && queue.Compatible(use, wanted)
	}
	// The host lock is not lowered for a try while a local conversion waits for it. The same
	// command would request the mode again and get it, since conversions go first. If the try is
	// behind another request, that would repeat for ever. Instead, the next Tick answers the try
	// that the lock is in use.
	converts := waiting && next.Convert && has.Covers(next.Wanted)
	for _, try := range r.recall.tryLocks() {
		if use == queue.None || wouldUnblock(try.wanted) && !converts { // even NL blocks a removal
			return true
		}
	}
	if r.recall.mode == queue.None || queue.Compatible(has, r.recall.mode) {
		return false
	}
	if !wouldUnblock(r.recall.mode) {
		// The unused mode may still block a conversion of another host, which brings no recall of
		// its own.
		return r.recall.cohortEnded && (!waiting || !has.Covers(next.Wanted))
	}
	// While the cohort lasts, a request that waits only for a local lock goes ahead of the recall.
	cohort := waiting && !r.recall.cohortEnded && !t.grantsFrozen && !t.isPinned(r) && has.Covers(next.Wanted)
	return !cohort
}

// cacheOrRelease caches the host lock of an unused resource or gives it back, and removes a
// resource without one.
func (t *Table) cacheOrRelease(r *resource) {
	// An unanswered raise may stop at an ancestor, and then leaves the host lock that it was to
	// replace.
	if !r.q.Empty() || r.host.raiseMode != queue.None || r.host.pendingRaises > 0 || r.pins > 0 {
		t.removeIdle(r)
		return
	}
	has := r.host.effectiveMode()
	// without a grant so far, a process is about to take it
	if has != queue.None && t.isUncacheable(r) && r.host.grantCount > 0 {
		t.proposeLower(r, queue.None)
		has = queue.None
	}
	if has != queue.None || r.recall.bounces > 0 || r.usage.count(queue.NL) > 0 {
		t.addIdle(r)
		return
	}
	t.removeIdle(r)
	if r.host.pendingLowers == 0 && r.host.mode == queue.None && r.firstChild == nil && r.lockCount == 0 {
		p := r.parent
		t.removeResource(r)
		if p != nil {
			t.markDirty(p)
		}
	}
}

// isUncacheable reports whether the host lock is released as soon as it is unused.
func (t *Table) isUncacheable(r *resource) bool {
	return r.recall.bounces >= maxBounces || r.usage.isWrittenOnce() || r.parent != nil && r.parent.ephemeral
}

// addIdle appends a resource to the idle list.
func (t *Table) addIdle(r *resource) {
	if r.isIdle {
		return
	}
	r.isIdle = true
	t.idle.PushBack(r, &r.idleLinks)
	t.idleCount++
}

// removeIdle removes a resource from the idle list, if it is there.
func (t *Table) removeIdle(r *resource) {
	if !r.isIdle {
		return
	}
	t.idle.Remove(&r.idleLinks, idleLinks)
	r.isIdle = false
	t.idleCount--
}

// minReleaseBatch is the least number of idle locks that are released at once, if so many are
// due. More are released in parts: a log that has to release a hundred thousand locks at once has
// no room for renewals.
const minReleaseBatch = 256

// ReleaseIdle makes the next Ticks release all locks that are idle at this time.
func (t *Table) ReleaseIdle() { t.releaseIdleBefore = t.now + int64(time.Millisecond) }

// NeedsTick reports whether host locks may have to be released or lowered within
// Config.ShortIdleTimeout, so that the next Tick should come soon.
func (t *Table) NeedsTick() bool {
	return t.session != 0 && (t.isLoweringDueSoon() || t.idle.First() != nil && t.isIdleExpired(t.idle.First()))
}

// releaseExpiredIdle releases a part of the idle locks that are too many or idle for too long. It
// releases none while the commands of the last part have no answer. See NeedsTick.
func (t *Table) releaseExpiredIdle() {
	room := max(minReleaseBatch, (t.idleCount-t.cfg.MaxIdle)/minReleaseBatch)
	if len(t.pendingCommands) >= room {
		return
	}
	for r := t.idle.First(); r != nil && t.isIdleExpired(r) && room > 0; r = t.idle.First() {
		t.removeIdle(r)
		r.recall.bounces, r.usage = 0, cacheUsage{}
		if r.host.effectiveMode() != queue.None {
			t.proposeLower(r, queue.None)
		}
		t.markDirty(r)
		room--
	}
}

// isIdleExpired reports whether r, the first of the idle list, is to be released.
func (t *Table) isIdleExpired(r *resource) bool {
	age := r.usage.age(t.now)
	return t.idleCount > t.cfg.MaxIdle || age >= t.cfg.IdleTimeout || t.now-int64(age) < t.releaseIdleBefore
}
