// This file lets interrupted requests keep their queue position. When a signal interrupts flock(2),
// the kernel restarts it as a new request, so a process that gets frequent signals, from a profiler
// or an interval timer, would go to the back of the queue each time.
//
// A request with Request.ResumeWithin therefore stays queued for that long after an interrupt, and
// an identical request on the same Lock resumes the wait. If the lock is granted in the meantime,
// the grant can be claimed for the rest of that time. A different request or a release cancels the
// interrupted request immediately. That covers a process that dies, because its descriptor is
// closed.
//
//	interrupt ──► stays queued ──┬─ same request ──► keeps waiting
//	                             ├─ granted ──► unclaimed ──┬─ same request ──► has the lock
//	                             │                          └─ timeout ──► released
//	                             └─ timeout, Release ──► withdrawn

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
)

// interruptedWait is an interrupted request that stays queued in case its caller retries.
type interruptedWait struct {
	timer    *time.Timer
	request  Request
	heldMode queue.Mode // the mode held before a conversion; None for a new request
}

// matches reports whether r repeats the interrupted request g. The last argument is the lock's
// current mode, which must be the same as when g was interrupted.
func (g *interruptedWait) matches(r *Request, held queue.Mode) bool {
	return g.heldMode == held && g.request.Ino == r.Ino && g.request.Mode == r.Mode && g.request.Flags == r.Flags
}

// keepPlace leaves an interrupted request in its queue in case the program retries, and reports
// whether it did.
//
// If the request is granted and no retry arrives in time, the host must be able to undo the grant
// without waiting. That rules out persistent locks, and conversions that give up part of the held
// mode, such as CW to PR.
func (h *Host) keepPlace(l *Lock, w *waiter, r *Request) bool {
	if r.ResumeWithin <= 0 || !w.isPendingOn(l) || h.phase != phaseRunning {
		return false
	}
	canUndoGrant := r.Mode.Covers(l.entry.Mode) && !l.entry.IsPersistent()
	if !canUndoGrant {
		return false
	}
	g := &interruptedWait{request: *r}
	if w.isConversion {
		g.heldMode = l.entry.Mode
	}
	w.done = nil
	w.interrupted = g
	w.markActive()
	h.threads.removeWait(w.tid)
	w.tid = 0
	g.timer = time.AfterFunc(r.ResumeWithin, func() {
		h.mu.Lock()
		h.cancelInterrupted(l, g)
		h.unlock()
	})
	return true
}

// cancelInterrupted withdraws an interrupted request, or undoes its grant if it has been granted
// since the interrupt.
func (h *Host) cancelInterrupted(l *Lock, g *interruptedWait) {
	g.timer.Stop()
	switch {
	case l.wait != nil && l.wait.interrupted == g:
		h.withdrawRequest(l, l.wait, ErrInterrupted)
	case l.unclaimedGrant() != g:
	case g.heldMode == queue.None:
		l.claimGrant()
		h.table.Release(&l.entry)
	default:
		l.claimGrant()
		h.table.Convert(&l.entry, g.heldMode, 0, table.OwnLocks{})
	}
}

// resumeInterrupted resumes or cancels any interrupted request on l before a new operation starts.
// r is the new request, if any, and held is the lock's current mode.
//
// If r is a retry, the interrupted request resumes. The result is then its waiter, or claimed is
// true if the lock has been granted in the meantime. If r is not a retry, both results are zero.
func (h *Host) resumeInterrupted(c *Call, l *Lock, r *Request, held queue.Mode) (w *waiter, claimed bool) {
	g := l.unclaimedGrant()
	if l.wait != nil {
		g = l.wait.interrupted
	}
	if g == nil {
		return nil, false
	}
	if r == nil || !g.matches(r, held) {
		h.cancelInterrupted(l, g)
		h.collectTableOutput()
		return nil, false
	}

	g.timer.Stop()
	if c != nil {
		h.setRequester(l, c, r.process)
	}
	if l.unclaimedGrant() == g {
		l.claimGrant()
		h.noteGrant(l, r.TTL, held != queue.None)
		h.table.NotifyBlocking(&l.entry) // blocking notices were suppressed while unclaimed
		return nil, true
	}

	w = l.wait
	w.interrupted = nil
	w.done = make(chan struct{})
	w.ttl = r.TTL
	if c != nil {
		w.tid = c.PID
		h.threads.addWait(w.tid, &w.report)
	}
	w.markIdle(c, l)
	return w, false
}
