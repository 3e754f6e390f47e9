// Interrupted requests. The kernel restarts a flock(2) that a signal interrupts, as a new request.
// A process that gets signals at short intervals, from a profiler or an interval timer, would go to
// the end of the queue with each signal. So a request with Request.ResumeWithin keeps its place for
// that time after an interrupt, and the same request for the same lock continues the wait. If the
// lock is granted meanwhile, the grant can be claimed for the rest of that time. Another request
// for the lock, or its release, ends this at once. A process that dies closes its descriptor, which
// releases the lock.
//
//	interrupt ──► keeps its place ──┬─ same request ──► continues to wait
//	                                ├─ granted ──► unclaimed ──┬─ same request ──► has the lock
//	                                │                          └─ time over ──► released
//	                                └─ time over, Release ──► withdrawn

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
)

// interruptedWait is a request that was interrupted and keeps its place.
type interruptedWait struct {
	timer    *time.Timer
	request  Request
	heldMode queue.Mode // of a conversion: the mode that the lock had before, else None
}

// matches reports whether a new request repeats the interrupted one.
func (g *interruptedWait) matches(r *Request, held queue.Mode) bool {
	return g.heldMode == held && g.request.Ino == r.Ino && g.request.Mode == r.Mode && g.request.Flags == r.Flags
}

// keepPlace lets an interrupted request keep its place, and reports whether it does. A conversion
// that would give up a part of the held mode, as from CW to PR, keeps no place, since its grant
// could not be undone at once. Neither does a request of a persistent lock.
func (h *Host) keepPlace(l *Lock, w *waiter, r *Request) bool {
	if r.ResumeWithin <= 0 || w.finished || l.wait != w || h.phase != phaseRunning || !r.Mode.Covers(l.entry.Mode) || l.entry.IsPersistent() {
		return false
	}
	g := &interruptedWait{request: *r}
	if w.isConversion {
		g.heldMode = l.entry.Mode
	}
	w.done, w.interrupted = nil, g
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

// cancelInterrupted withdraws an interrupted request, or releases its unclaimed grant.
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

// resumeInterrupted is called before every other operation on a lock. It ends an interrupted
// request of the lock, unless r repeats that request. For a repetition it returns the wait that
// continues, or claimed if the lock was granted meanwhile. held is the lock's present mode.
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
		h.table.NotifyBlocking(&l.entry) // there were no notices at the grant
		return nil, true
	}
	w = l.wait
	w.interrupted, w.done, w.ttl = nil, make(chan struct{}), r.TTL
	if c != nil {
		w.tid = c.PID
		h.threads.addWait(w.tid, &w.report)
	}
	w.markIdle(c, l)
	return w, false
}
