// How a host loses its session. Host.advanceTime notices that the lease has ended, and sessionEnded
// that the cluster has ended the session. loseSession then takes all locks and asks for a new
// session. The leader decides on the end in lockd/expiry.

package lockd

import (
	"log/slog"

	"github.com/lockfs/lockfs/lockd/state"
)

// advanceTime tells the table the time, and ends the session if its lease has ended.
func (h *Host) advanceTime(now int64) {
	if h.session.id() != 0 && now >= h.session.lease.end {
		h.loseSession("the session was not renewed in time")
	}
	h.table.Tick(now)
	h.session.lease.setNextCheck(now)
}

// updateTime tells the table the time and returns it. A method that grants locks calls it first, so
// that it grants nothing under a lease that ended while this process was stopped.
func (h *Host) updateTime() int64 {
	now := h.cfg.Now()
	if now >= h.session.lease.nextCheck {
		h.advanceTime(now)
	}
	h.table.SetTime(now)
	return now
}

// lockAndUpdateTime locks the mutex for a method that only reads, and notices the end of the lease
// before.
func (h *Host) lockAndUpdateTime() {
	h.mu.Lock()
	h.updateTime()
}

// extendLease handles an applied renewal. stamp is the time at which this host sent it.
func (h *Host) extendLease(stamp int64) {
	if stamp <= h.session.lease.start {
		return
	}
	// The table judges the new lease by the time that it was last told.
	h.advanceTime(h.cfg.Now())
	if h.session.id() == 0 {
		return
	}
	h.session.setLease(stamp)
	h.table.RenewLease(h.session.lease.jeopardyStart, h.session.lease.end)
}

// loseSession ends the session on this host: it takes all locks and begins to open a new session.
// Commands that were proposed in the old session may still be applied, until the state ends it.
func (h *Host) loseSession(why string) {
	s := &h.session
	old := s.id()
	if old == 0 {
		return
	}
	h.notifier.logLater(slog.LevelError, "session lost, and all its locks with it", "session", old, "why", why)
	s.losses++
	s.lossReason = why
	s.clear()
	h.table.EndSession()
	h.collectTableOutput()
	h.proposer.retireQueue()
	s.opened = make(chan struct{})
	h.revokeRangeHolders(why)
	s.openAttempt.formerSession, s.openAttempt.awaitsHolders = old, h.holders.taskCount > 0
	h.ranges.loseSession()
	h.notifier.remote.clear()
	h.reporter.reset()
	for _, f := range h.onLost {
		h.notifier.callLater(f)
	}
	if h.phase != phaseClosed && !s.isClosing {
		s.open()
	}
}

// handleSessionEnded handles the end of a session of this host in the state. Commands of that session
// that are not answered yet never will be.
func (h *Host) handleSessionEnded(c *state.Change) {
	s := &h.session
	if c.Session == s.id() && s.isClosing {
		s.clear()
		return
	}
	if c.Session == s.id() {
		h.loseSession("the cluster ended the session: " + c.Reason.String())
	}
	if h.proposer.isFormerSession(c.Session) {
		h.proposer.resolveFormerQueue()
	}
	if s.openAttempt.formerSession == c.Session {
		s.openAttempt.formerSession = 0
	}
}
