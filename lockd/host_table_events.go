// This file handles the lock table's events, such as grants, refusals and losses.

package lockd

import (
	"log/slog"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// handleTableEvent dispatches one event from the lock table.
func (h *Host) handleTableEvent(e *table.Event) {
	h.mu.AssertHeld()
	var l *Lock
	if e.Lock != nil {
		l = e.Lock.User.(*Lock)
	}
	switch e.Kind {
	case table.Granted:
		h.handleGrant(l, e)
		h.ownLocks.searchAgainAfterGrant(l.tgid)
	case table.Persisting:
		if l.wait != nil {
			h.reporter.removeWait(&l.wait.report)
			l.wait.markActive() // it is granted, so a reload must not replay it
		}
	case table.Orphaned:
		h.clearLock(l)
	case table.Refused:
		if l.entry.IsHeld() && l.entry.Mode != l.Mode() { // see table.Refused
			h.noteGrant(l, 0, true)
		}
		if l.wait != nil {
			h.finishWait(l, refusalError(e.Reason))
		}
	case table.Blocking:
		if !l.isFencing() {
			h.notifier.notifyBlocking(l, e)
		}
	case table.Waiting:
		h.ownLocks.startSearch(l)
	case table.Deadlock:
		h.deadlocks.handleSelfDeadlock(l)
	case table.Lost:
		if l.lost.Load() { // a substitute; see holdUntilApplied and startTermination
			h.clearLock(l)
			return
		}
		if g := l.unclaimedGrant(); g != nil && g.heldMode == queue.None {
			g.timer.Stop()
			l.claimGrant() // no process saw the grant, so there is nobody to notify
			return
		}
		n := h.lockNotice(notice.Lost, l)
		n.Mode, n.Token = l.Mode(), l.Token()
		h.markLost(l, n, h.session.explainLostLock())
	case table.Jeopardy:
		h.setJeopardy(true)
	case table.Safe:
		h.setJeopardy(false)
	}
}

// setJeopardy records, logs and announces that the host has entered jeopardy, or has left it after
// a renewal.
func (h *Host) setJeopardy(on bool) {
	h.session.setJeopardy(on)
	kind := notice.Safe
	if on {
		kind = notice.Jeopardy
		h.notifier.logLater(slog.LevelWarn, "lease in jeopardy: the session was not renewed for half its TTL; cached locks are not being granted",
			"session", h.session.id())
	} else {
		h.notifier.logLater(slog.LevelInfo, "lease renewed: locks are granted from the cache again", "session", h.session.id())
	}
	n := notice.Notice{Kind: kind, Time: h.wallTime(), By: notice.ProcessIdentity{Host: h.cfg.Name}}
	h.notifier.notifyAllListeners(n)
	h.notifier.publish(n)
}
