// How a holder is ended that loses a fenced lock, or a lock for which it has announced a grace. The
// holder gets its notice at once. A substitute, which is a lock without a descriptor, takes the
// place of its lock until the holder is dead:
//
//	revoke, time to live, drain ──► grace or last close ──► Guard.Kill ──► dead ──► the lock is free
//	                            └────────────────── one session ──────────────────► the lock is free
//	release of a fenced lock ─────► Guard.Release ──► alive, or writers dead ─────► the lock is free
//
// While a holder is being ended the host neither hands over nor ends its session.

package lockd

import (
	"context"
	"time"
)

// holderTermination is the end of one holder.
type holderTermination struct {
	id         uint64        // for the guard; 0: the holder is not fenced
	grace      time.Duration // 0: it has announced none
	path       string
	closed     chan struct{} // closed when the holder has closed or unlocked its descriptor
	killReason chan string   // gives the reason to kill a holder whose writers outlast it; holds one
	freeLock   func()        // passes the lock on; it is called under the mutex
}

func (h *Host) newTermination(ino, id uint64, free func()) *holderTermination {
	return &holderTermination{id: id, path: h.View().Path(ino), closed: make(chan struct{}), killReason: make(chan string, 1), freeLock: free}
}

// limitWait limits the wait for the writers of a dead holder to one session.
func (e *holderTermination) limitWait(why string) {
	select {
	case e.killReason <- why:
	default:
	}
}

// SetGrace announces that the holder of a lock ends its work within a time after it has lost the
// lock, and then closes the descriptor. A lock that is taken from it passes on only then, or after
// one session. The lock may still wait. The grace ends with Release, or with a grace of 0.
func (h *Host) SetGrace(l *Lock, grace time.Duration) error {
	h.lockAndUpdateTime()
	defer h.unlock()
	if l.lost.Load() {
		return ErrLost
	}
	l.ensureRare().grace = grace
	return nil
}

// termination returns the end of the lock's holder while that is under way, and otherwise nil. Both
// the substitute and the lost lock itself have it: the close of the lost lock ends the holder's
// grace.
func (l *Lock) termination() *holderTermination {
	if l.rare == nil {
		return nil
	}
	return l.rare.termination
}

// isTerminatedOnLoss reports whether the holder ends when it loses the lock: the lock is fenced, or the
// holder has announced a grace.
func (l *Lock) isTerminatedOnLoss() bool {
	return l.rare != nil && (l.rare.fencedHolder != nil || l.rare.grace > 0 && l.Mode() != 0)
}

// isOrWillBeTerminated is isEndable for a lock that may be lost already.
func (l *Lock) isOrWillBeTerminated() bool { return l.isTerminatedOnLoss() || l.termination() != nil }

// startTermination returns the end of a lock's holder. If the lock is in the table, a substitute
// takes its place.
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

// terminateLostHolder ends a holder that has lost its lock, and then frees the lock.
func (h *Host) terminateLostHolder(e *holderTermination, why string) {
	if e.id != 0 && h.session.id() == 0 {
		e.grace = 0 // the lock passes on with the session
	}
	h.goHolderTask(func() {
		h.killAndAwaitExit(e, why)
		h.finishTermination(e)
	})
}

// killAndAwaitExit has a holder killed if it is fenced, and waits for its end, at most for one session.
func (h *Host) killAndAwaitExit(e *holderTermination, why string) {
	limit := h.SessionTTL()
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
		h.log.Error("the previous holder of a lock has not exited within one session; releasing the lock anyway",
			"path", e.path, "why", why)
	}
}

// releaseFencedLock frees a fenced lock that its holder has released: at once, or when the writers
// of a dead holder are dead too. The caller holds the mutex, which endReleasedHolder releases.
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
}

// revokeIfInGracePeriod is called at a close. A holder with a grace ends its work by itself when the
// lease is about to end, as lockfs run does. That is no release: its other writers must be killed.
func (h *Host) revokeIfInGracePeriod(l *Lock, ino uint64, rangeOwners []uint64) {
	h.mu.AssertHeld()
	const why = "the session was not renewed in time"
	ttl := h.SessionTTL()
	if l.rare == nil || l.rare.grace == 0 || !h.View().IsFenced(ino) || h.LeaseLeft() > min(l.rare.grace, ttl/5)+ttl/20 {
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

// RevokeUnclosed is called before Release for a descriptor that its process has not closed, because
// the mount has ended. A holder that is sure to be ended loses its lock and its byte ranges, which
// stay until it is dead.
func (h *Host) RevokeUnclosed(l *Lock, ino uint64, rangeOwners []uint64) {
	const why = "its mount has ended"
	h.lockAndUpdateTime()
	defer h.unlock()
	for _, owner := range rangeOwners {
		if key := (rangeHolderKey{ino, owner}); h.revokeRangeHolder(key, why, l) {
			h.holders.ranges[key].awaitsClose = false // DropRanges follows, without a close
		}
	}
	if l.isTerminatedOnLoss() {
		h.revokeLock(l, why)
	}
	if l.termination() != nil {
		l.rare.termination = nil // the Release that follows does not mean that the holder has ended
	}
}

// goHolderTask runs f in a goroutine, for which awaitHolders and Suspend wait.
func (h *Host) goHolderTask(f func()) {
	h.mu.AssertHeld()
	if h.phase == phaseClosed {
		return // the guard kills the holder by the end of the lease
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

// awaitHolderTasks waits until no holder is being ended, and reports whether that came before the
// context was done.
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
