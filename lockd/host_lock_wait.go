// This file queues the requests that cannot be granted immediately. Their callers block in
// Host.awaitGrant until host_lock_wakeup.go wakes them.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
)

// queueRequest queues a request that could not be granted from the cache and, unless async is set,
// waits for the outcome. The caller must hold the mutex, which queueRequest releases.
func (h *Host) queueRequest(c *Call, l *Lock, r Request, async bool) error {
	h.mu.AssertHeld()
	if err := h.checkFence(c, l, r.Mode); err != nil {
		h.unlock()
		return err
	}

	l.async = async
	convert := l.entry.IsHeld()
	w := newWaiter(c, l, &r, convert)
	if !table.NeverWaitsForHolder(r.Mode, r.Flags) && !h.table.HasCapacityForWaiter(&l.entry, r.Mode, r.Flags) {
		// No more waiters are allowed, so make this a try-lock that fails with ErrNoLocks. Even an
		// asynchronous caller waits for that result.
		w.isBeyondLimit = true
		async = false
		r.Flags |= queue.NoQueue
		r.ResumeWithin = 0
	}
	if !async {
		w.done = make(chan struct{})
	}
	l.wait = w

	if r.Flags&queue.NoQueue != 0 && h.isHeldIncompatibly(l, &r) {
		h.finishWait(l, ErrBusy)
		h.unlock()
		return w.err
	}

	var own table.OwnLocks
	// During a reload, each replayed request must be queued before the next one, so the search for
	// its own locks is postponed. A try-lock cannot postpone it, because it would be refused in the
	// meantime, and it has no queue position to preserve.
	if h.reload == nil || r.Flags&queue.TryFlags != 0 {
		var isComplete bool
		own, isComplete = h.ownLocks.find(c, l, r.Mode)
		w.search.needsLongSearch = !isComplete
	}
	// The search may have released the mutex, so check the drain, the phase and the request again.
	isRefusedByDrain := h.drain.checkRequest(c, l, &r) != nil
	isAllowedInPhase := h.phase == phaseRunning || (convert && h.phase == phaseDraining)
	if !w.finished && (isRefusedByDrain || !isAllowedInPhase) {
		h.finishWait(l, ErrDraining)
	}
	if w.finished { // released, lost or refused during the search
		h.unlock()
		return w.err
	}

	h.startWait(l, h.cfg.Now())
	if h.pauseKey(l, &r, own) {
		own = table.OwnLocks{}
	}
	if r.Flags&queue.TryFlags != 0 {
		h.ticker.tickFast() // the table times out try-locks on a tick
	}
	if c != nil && !async {
		w.tid = c.PID
		h.threads.addWait(w.tid, &w.report)
	}

	h.table.SetTime(h.cfg.Now())
	if convert {
		h.table.Convert(&l.entry, r.Mode, r.Flags, own)
	} else {
		h.table.Request(&l.entry, r.Mode, r.Flags, own)
	}
	h.resumeWait(l, &r)
	h.collectTableOutput()
	if w.search.needsLongSearch {
		h.ownLocks.startSearch(l)
	}
	h.scheduleSharedOvertake(l)
	w.report.seq = h.proposer.lastSeq()
	h.deadlocks.limitOtherNamespaceWait(l, r.Flags)
	if takesPartInTaskCycles(l, w, r.HasAliasTask) {
		h.deadlocks.watchTaskWait(l)
	}
	if r.NotesLateGrant && !w.finished {
		h.lateGrants.addWait(l)
	}

	w.accepted = true
	err := w.err
	if !async {
		w.markIdle(c, l)
	} else if r.Wait > 0 && !w.finished {
		h.setWaitTimeout(l, w, r.Wait)
	}
	h.unlock()
	if async {
		return err // non-nil if the request was refused immediately
	}
	return h.awaitGrant(c, l, w, r)
}

// startWait registers l's waiting request: it numbers the request in order of arrival, adds it to
// the index of waiting requests, and schedules its report.
func (h *Host) startWait(l *Lock, since int64) {
	h.lastOrder++
	l.wait.order = h.lastOrder
	l.wait.report.lock = l
	h.ownLocks.addWait(l)
	h.reporter.addWait(&l.wait.report, since)
	h.ticker.tickFast()
	h.counts.Waits++
}

// setWaitTimeout makes an asynchronous request fail with ErrTimeout after d.
func (h *Host) setWaitTimeout(l *Lock, w *waiter, d time.Duration) {
	w.hasTimeout, w.deadline = true, h.wallTime().Add(d)
	w.timeout = time.AfterFunc(d, func() {
		h.mu.Lock()
		if h.phase != phaseClosed { // after a reload, the request belongs to the new daemon
			h.withdrawRequest(l, w, ErrTimeout)
		}
		h.unlock()
	})
}

// isHeldIncompatibly reports whether a try-lock conflicts with another local lock on the same
// resource. Such a conflict counts even within one process. The try-lock can therefore fail without
// the usual search of /proc for its process's own locks.
func (h *Host) isHeldIncompatibly(l *Lock, r *Request) bool {
	if r.Flags&queue.AlternateFlags != 0 {
		return false
	}
	for t := range h.table.ConflictingLocks(r.Ino, r.Mode) {
		if t != &l.entry {
			return true
		}
	}
	return false
}

// awaitGrant blocks until the waiting request w finishes. A nil w means that the lock has already
// been granted.
//
// A timeout or an interrupt withdraws the request. However, an interrupted request may stay queued
// briefly in case the program retries; see keepPlace.
func (h *Host) awaitGrant(c *Call, l *Lock, w *waiter, r Request) error {
	if w == nil {
		return nil
	}
	done := w.done // read it once, because an interrupt replaces w.done
	select {
	case <-done:
		return w.err
	default:
	}

	c.ParkOnce()
	var timeout <-chan time.Time
	if r.Wait > 0 {
		timer := time.NewTimer(r.Wait)
		defer timer.Stop()
		timeout = timer.C
	}
	var err error
	select {
	case <-done:
		return w.err
	case <-c.Done():
		err = ErrInterrupted
	case <-timeout:
		err = ErrTimeout
	}

	h.mu.Lock()
	// A grant that is being persisted or fenced cannot be withdrawn, so wait for its outcome.
	if l.wait == w && (l.entry.IsPersisting() || w.fence.isPending) {
		h.unlock()
		return h.awaitRecord(w)
	}
	defer h.unlock()
	if err == ErrInterrupted && h.keepPlace(l, w, &r) {
		return err
	}
	h.withdrawRequest(l, w, err)
	return w.err
}
