// This file terminates holders that lose a fenced lock or a lock with a grace period. The holder is
// notified immediately, but a substitute (a lock without a descriptor) keeps excluding others until
// the holder is dead:
//
//	revoke, TTL, drain ──► grace period or last close ──► Guard.Kill ──► dead ──► lock is free
//	                   └──────────────────── one session TTL ───────────────────► lock is free
//	release of a fenced lock ──► Guard.Release ──► holder alive, or all dead ───► lock is free
//
// The host neither reloads nor closes its session while a holder is being terminated.

package lockd

import (
	"context"
	"time"
)

// NoticeGrace is a special grace period. Its holder makes no promise to stop, and only wants to hear
// of a revocation or a shutdown before the next holder starts. The packages use it for ordinary locks.
const NoticeGrace = time.Microsecond

// noticeTime is how long the next holder waits for a holder with NoticeGrace. A revocation waits for
// that too, so it must fit into revokeTimeout.
const noticeTime = revokeTimeout / 2

// holderTermination tracks the termination of a holder that has lost or released its lock. The
// holder or its children may still be working, so the lock is not granted to anyone else until the
// termination is complete.
type holderTermination struct {
	id         uint64        // the holder's ID in the guard; 0 if it is not fenced
	grace      time.Duration // grace period that the holder declared, or 0
	path       string
	closed     chan struct{} // closed when the holder has closed or unlocked its descriptor
	killReason chan string   // buffered; receives the reason from limitWait
	freeLock   func()        // releases the lock; called under the mutex
	finished   chan struct{} // closed by finishTermination
}

func (h *Host) newTermination(ino, id uint64, free func()) *holderTermination {
	return &holderTermination{
		id: id, path: h.View().Path(ino), freeLock: free,
		closed: make(chan struct{}), killReason: make(chan string, 1), finished: make(chan struct{}),
	}
}

// isOnlyNotice reports whether the holder is neither killed nor expected to stop; see NoticeGrace.
func (e *holderTermination) isOnlyNotice() bool { return e.id == 0 && e.grace == NoticeGrace }

// limitWait limits the wait for a dead holder's surviving processes to one more session TTL. It is
// called when the holder's lock is revoked during that wait.
func (e *holderTermination) limitWait(why string) {
	select {
	case e.killReason <- why:
	default:
	}
}

// SetGrace sets a grace period: the holder promises to stop working and close its descriptor within
// that time after losing the lock. If the lock is revoked, it is not granted to anyone else until
// the descriptor is closed or one session TTL has passed. SetGrace may be called while the request
// is still waiting. Releasing the lock, or passing 0, clears the setting.
func (h *Host) SetGrace(l *Lock, grace time.Duration) error {
	h.lockAndUpdateTime()
	defer h.unlock()
	if l.lost.Load() {
		return ErrLost
	}
	l.ensureRare().grace = grace
	return nil
}

// termination returns the termination in progress for l's holder, or nil. It works on both the lost
// lock and its substitute. The holder signals that it has stopped by closing the lost lock's
// descriptor, so that close must be able to find the termination.
func (l *Lock) termination() *holderTermination {
	if l.rare == nil {
		return nil
	}
	return l.rare.termination
}

// isTerminatedOnLoss reports whether revoking l involves waiting for its holder to stop. That is
// true of fenced locks, and of locks whose holder has promised to stop on its own (see
// Host.SetGrace).
func (l *Lock) isTerminatedOnLoss() bool {
	if l.rare == nil {
		return false
	}
	if l.rare.fencedHolder != nil {
		return true
	}
	return l.hasPromisedToStop() && l.Mode() != 0
}

func (l *Lock) hasPromisedToStop() bool {
	return l.rare != nil && l.rare.grace > 0 && l.rare.grace != NoticeGrace
}

// needsNoticeTime reports whether the next holder must wait for l's holder to hear of its loss.
// A holder knows when its TTL expires, and watches the lease itself. A persistent lock that becomes
// an orphan has no next holder.
func (l *Lock) needsNoticeTime() bool {
	if l.rare == nil || l.rare.grace != NoticeGrace {
		return false
	}
	isExpired := l.rare.ttl != nil && l.rare.ttl.isExpired
	return l.entry.IsHeld() && !isExpired && !l.entry.IsPersistent()
}

// isOrWillBeTerminated reports whether l's holder is being terminated, or would be if it lost the
// lock.
func (l *Lock) isOrWillBeTerminated() bool { return l.isTerminatedOnLoss() || l.termination() != nil }

// startTermination returns a new holderTermination for l's holder. If l is still held in the table,
// a substitute takes its place. Calling the result's freeLock function releases the substitute.
func (h *Host) startTermination(l *Lock) *holderTermination {
	e := h.newTermination(l.entry.Ino, 0, func() {})
	e.grace = l.rare.grace
	if l.rare.fencedHolder != nil {
		e.id = l.rare.fencedHolder.ID
	}
	if !l.entry.IsHeld() {
		return e
	}

	substitute := l.newSubstitute()
	substitute.lost.Store(true)
	substitute.ensureRare().termination = e
	h.table.Substitute(&l.entry, &substitute.entry)
	h.reporter.locks.add(substitute)
	e.freeLock = func() {
		h.releaseOrOrphan(substitute)
		h.clearLock(substitute)
	}
	return e
}

// terminateLostHolder terminates, in the background, a holder that has lost its lock. Afterward, it
// makes the lock available to others.
func (h *Host) terminateLostHolder(e *holderTermination, why string) {
	if e.id != 0 && h.session.id() == 0 {
		e.grace = 0 // the session is lost, so no substitute can protect a grace period
	}
	h.goHolderTask(func() {
		h.killAndAwaitExit(e, why)
		h.finishTermination(e)
	})
}

// killAndAwaitExit waits up to one session TTL for a holder to stop after losing its lock. An
// unfenced holder only has to close its descriptor. A fenced holder has to die: the guard kills it
// as soon as the descriptor is closed or the holder's grace period is over.
func (h *Host) killAndAwaitExit(e *holderTermination, why string) {
	limit := h.SessionTTL()
	if e.isOnlyNotice() {
		limit = min(limit, noticeTime)
	}
	deadline, timeout := h.Now()+limit, time.NewTimer(limit)
	defer timeout.Stop()

	var dead <-chan struct{} = e.closed
	if e.id != 0 {
		grace := time.NewTimer(min(e.grace, limit/2))
		defer grace.Stop()
		select {
		case <-e.closed:
		case <-grace.C:
		case <-h.stopped:
		}
		dead = h.cfg.Guard.Kill(e.id, why, deadline)
	}

	select {
	case <-dead:
	case <-h.stopped:
	case <-timeout.C:
		if e.isOnlyNotice() {
			return
		}
		h.log.Error("the previous holder of a lock has not exited within one session TTL; releasing the lock anyway",
			"path", e.path, "why", why)
	}
}

// releaseFencedLock frees a fenced lock after an unlock or a close. If the holder is alive, the
// lock is freed immediately. Otherwise it is kept until the guard has killed the holder's surviving
// processes.
//
// The mutex must be locked on entry, and is unlocked on return.
func (h *Host) releaseFencedLock(e *holderTermination) {
	h.mu.AssertHeld()
	h.startHolderTask()
	h.unlock()
	dead := h.cfg.Guard.Release(e.id)
	h.lockAndUpdateTime()
	defer h.unlock()
	defer h.finishHolderTask()
	if dead == nil {
		e.freeLock()
		return
	}

	h.goHolderTask(func() {
		select {
		case <-dead:
		case <-h.stopped:
		case why := <-e.killReason:
			e.grace = 0
			h.killAndAwaitExit(e, why)
		}
		h.finishTermination(e)
	})
}

func (h *Host) finishTermination(e *holderTermination) {
	h.lockAndUpdateTime()
	defer h.unlock()
	e.freeLock()
	close(e.finished)
}

// revokeIfInGracePeriod treats the close of a fenced lock as a revocation if the lease is about to
// expire. It applies only to holders that have promised to stop on their own (see SetGrace), as
// `lockfs run` does. Such a holder closes its descriptor when the lease runs low. A normal release
// would leave its other processes running.
func (h *Host) revokeIfInGracePeriod(l *Lock, ino uint64, rangeOwners []uint64) {
	h.mu.AssertHeld()
	const why = "the session was not renewed in time"
	ttl := h.SessionTTL()
	if !l.hasPromisedToStop() || !h.View().IsFenced(ino) {
		return
	}
	isLeaseLow := h.LeaseLeft() <= min(l.rare.grace, ttl/5)+ttl/20
	if !isLeaseLow {
		return
	}

	h.updateTime()
	for _, owner := range rangeOwners {
		if key := (rangeHolderKey{ino, owner}); h.holders.ranges[key] != nil {
			h.revokeRangeHolder(key, why)
		}
	}
	if l.fencedHolder() != nil {
		h.revokeLock(l, why)
	}
}

// RevokeUnclosed handles a descriptor that was still open when its mount went away. Call it before
// Release.
//
// If the holder is fenced or has promised to stop on its own (see SetGrace), RevokeUnclosed revokes
// its lock and byte ranges. They are reported as lost, but keep excluding others until the holder
// is dead. Any other PW or EX lock is revoked too, so that its value is marked invalid.
func (h *Host) RevokeUnclosed(l *Lock, ino uint64, rangeOwners []uint64) {
	const why = "its mount has ended"
	h.lockAndUpdateTime()
	defer h.unlock()
	for _, owner := range rangeOwners {
		if key := (rangeHolderKey{ino, owner}); h.revokeRangeHolder(key, why, l) {
			// The DropRanges that follows is not a real close.
			h.holders.ranges[key].awaitsClose = false
		}
	}
	if l.isTerminatedOnLoss() || l.needsNoticeTime() || l.Mode().Writes() {
		h.revokeFromRunningHolder(l, why)
	}
	if l.termination() != nil {
		// The Release that follows does not mean that the holder has stopped.
		l.rare.termination = nil
	}
}

// goHolderTask runs f in a goroutine that awaitHolderTasks and Suspend wait for. It does nothing if
// the host is closed.
func (h *Host) goHolderTask(f func()) {
	h.mu.AssertHeld()
	if h.phase == phaseClosed {
		return // the guard kills the holder when the lease expires
	}
	h.startHolderTask()
	h.goroutines.Go(func() {
		f()
		h.mu.Lock()
		defer h.unlock()
		h.finishHolderTask()
	})
}

func (h *Host) startHolderTask() {
	h.holders.taskCount++
	if h.holders.taskCount == 1 {
		h.holders.tasksDone = make(chan struct{})
	}
}

func (h *Host) finishHolderTask() {
	h.holders.taskCount--
	if h.holders.taskCount == 0 {
		close(h.holders.tasksDone)
		h.holders.tasksDone = nil
		h.session.openAttempt.awaitsHolders = false
	}
}

// awaitHolderTasks blocks until no guard call or holder termination is in progress. It returns
// false if ctx is done or the host stops first.
func (h *Host) awaitHolderTasks(ctx context.Context) bool {
	h.mu.Lock()
	settled := h.holders.tasksDone
	h.mu.Unlock()
	if settled == nil {
		return true
	}
	select {
	case <-settled:
		return true
	case <-ctx.Done():
	case <-h.stopped:
	}
	return false
}

func (h *Host) awaitHolderTasksWithin(limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return h.awaitHolderTasks(ctx)
}
