// A blocked open(2), flock(2) or conversion is woken here, by Host.finishWait. The lock table has
// granted or refused the request (table_events.go), a deadlock or a time limit has ended it, or the
// lock was released or lost. The request sleeps in lock_wait.go.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// handleGrant ends the wait of a request that is granted now.
func (h *Host) handleGrant(l *Lock, e *table.Event) {
	w := l.wait
	l.entry.Since = h.cfg.Now()
	switch {
	case w == nil && l.unclaimedGrant() == nil && l.Mode() == e.Mode:
		// the lock is back in its former mode, after a grant that its requester never saw
	case w == nil:
		h.noteGrant(l, 0, e.Converted)
	case h.needsGuard(l, e.Mode):
		h.fenceGrant(l, e.Converted)
	case w.interrupted != nil:
		l.ensureRare().unclaimed = w.interrupted
		h.finishWait(l, nil)
	default:
		h.finishGrant(l, e.Converted)
	}
}

// finishGrant gives a granted lock to its requester.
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

// withdrawRequest withdraws a request unless it is finished, or is being granted at this moment.
func (h *Host) withdrawRequest(l *Lock, w *waiter, err error) {
	if w.finished || l.wait != w || w.order != 0 && !l.entry.IsWaiting() || l.entry.IsPersisting() || w.isFencing {
		return
	}
	h.table.Cancel(&l.entry)
	h.finishWait(l, err)
}

// finishWait ends the wait of a lock and wakes its caller. err is nil if the lock is granted.
func (h *Host) finishWait(l *Lock, err error) {
	w := l.wait
	h.waiting.drop(l)
	h.memory.Set(&w.charge, 0)
	l.wait = nil
	if w.isBeyondLimit {
		l.entry.Flags &^= queue.NoQueue
		if err == ErrBusy {
			err = ErrNoLocks
		}
	}
	w.finished, w.err = true, err
	w.markActive()
	if w.stopSearch != nil {
		close(w.stopSearch)
	}
	if w.timeout != nil {
		w.timeout.Stop()
	}
	h.reporter.removeWait(&w.report)
	h.threads.removeWait(w.tid)
	switch err {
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
	if err != nil && err != ErrLost && err != ErrInterrupted && w.accepted && w.interrupted == nil {
		n := h.lockNotice(notice.Failed, l)
		n.Err, n.Wanted = err, w.mode
		h.notifier.notifyListener(l, n)
	}
}

// refusalError returns the error for the table's reason to refuse a request.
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
