// This file wakes the requests that are blocked in host_lock_wait.go. Every wait ends in
// Host.finishWait, whether the table granted or refused the request (host_table_events.go), it
// deadlocked or timed out, or its lock was released or lost.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// handleGrant handles a grant by the table. It wakes the requester, unless the holder must first be
// registered with the guard or the request was interrupted.
func (h *Host) handleGrant(l *Lock, e *table.Event) {
	w := l.wait
	l.entry.Since = h.cfg.Now()
	switch {
	case w == nil && l.unclaimedGrant() == nil && l.Mode() == e.Mode:
		// The lock has returned to its old mode after a grant that its requester never saw.
	case w == nil:
		h.noteGrant(l, 0, e.Converted)
	case !w.fence.isAdoption && h.holders.HasStaleConflict(l.entry.Ino, e.Mode):
		h.grantAfterEviction(l, e.Converted)
	case h.needsGuard(l, e.Mode):
		h.fenceGrant(l, e.Converted)
	case w.interrupted != nil:
		l.ensureRare().unclaimed = w.interrupted
		h.finishWait(l, nil)
	default:
		h.finishGrant(l, e.Converted)
	}
}

// finishGrant completes a grant and wakes or notifies the requester.
func (h *Host) finishGrant(l *Lock, isConversion bool) {
	h.noteGrant(l, l.wait.ttl, isConversion)
	if l.async {
		kind := notice.Granted
		if isConversion {
			kind = notice.Converted
		}
		h.notifier.notifyListener(l, h.lockNotice(kind, l))
	}
	h.finishWait(l, nil)
}

// withdrawRequest removes a request from its queue and fails it with err. It does nothing if the
// request has finished or is already being granted.
func (h *Host) withdrawRequest(l *Lock, w *waiter, err error) {
	if !w.isPendingOn(l) {
		return
	}
	hasLeftQueue := w.order != 0 && !l.entry.IsWaiting()
	if hasLeftQueue || l.entry.IsPersisting() || w.fence.isPending {
		return
	}
	h.table.Cancel(&l.entry)
	h.finishWait(l, err)
}

// finishWait completes l's waiting request with err, which is nil for a grant. It wakes a blocked
// caller, or sends notice.Failed if an asynchronous request has failed.
func (h *Host) finishWait(l *Lock, err error) {
	w := l.wait
	h.ownLocks.dropWait(l)
	h.memory.Set(&w.search.charge, 0)
	l.wait = nil
	if w.isBeyondLimit {
		l.entry.Flags &^= queue.NoQueue
		if err == ErrBusy {
			err = ErrNoLocks
		}
	}

	w.finished = true
	w.err = err
	w.markActive()
	if w.search.stop != nil {
		close(w.search.stop)
	}
	if w.timeout != nil {
		w.timeout.Stop()
	}
	if w.overtake != nil {
		w.overtake.Stop()
	}
	h.deadlocks.stopTaskWatch(l, w)
	h.reporter.removeWait(&w.report)
	h.threads.removeWait(w.tid)
	h.lateGrants.finishWait(l, err == nil)

	switch err {
	case nil:
		if w.order != 0 { // it was queued
			h.counts.countGrantedWait(w, h.cfg.Now())
		}
	case ErrBusy:
		h.counts.Busy++
	case ErrTimeout:
		h.counts.Timeouts++
	case ErrInterrupted:
		h.counts.Interrupts++
	}

	if w.done != nil {
		close(w.done)
		return
	}
	isFailure := err != nil && err != ErrLost && err != ErrInterrupted
	expectsNotice := w.accepted && w.interrupted == nil
	if isFailure && expectsNotice {
		n := h.lockNotice(notice.Failed, l)
		n.Err = err
		n.Wanted = w.mode
		h.notifier.notifyListener(l, n)
	}
}

// refusalError maps the table's reason for refusing a request to one of this package's errors.
func refusalError(r table.Reason) error {
	switch r {
	case table.Busy, table.NoLease:
		return ErrBusy
	case table.NoLocks:
		return ErrNoLocks
	case table.Overlap:
		return ErrDeadlock
	case table.NotFound:
		return state.NotFound
	}
	return r
}
