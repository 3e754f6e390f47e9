// This file releases and revokes locks.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/internal/holders"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// Release releases a lock, or withdraws its waiting request, and never blocks. A persistent lock
// becomes an orphan. A lost lock is reset, so that it can be requested again. If the holder of a
// fenced lock has died, the lock keeps excluding others until the guard has killed the holder's
// remaining processes.
func (h *Host) Release(l *Lock) {
	h.mu.Lock()
	if h.table.WaitingCount() > 0 || h.ticker.isIdle() {
		h.updateTime() // needed to grant the lock to a waiter, or to start its idle time
	}

	h.resumeInterrupted(nil, l, nil, queue.None)
	if l.wait != nil {
		h.finishWait(l, ErrInterrupted)
	}
	if l.entry.IsHeld() {
		h.noteRelease(l)
		h.endTerm(l)
	}

	var end, endByDefault *holders.Termination
	switch grant := h.holders.EndGrant(&l.records); {
	case grant != nil: // a holder that the guard is terminating has died, but others may be left
		endByDefault = h.startTermination(l)
		endByDefault.AwaitGuard(grant)
		endByDefault.NoteClosed()
	case l.fencedHolder() != nil:
		end = h.startTermination(l)
	case l.termination() != nil:
		l.rare.termination.NoteClosed()
	default:
		h.releaseOrOrphan(l)
	}

	h.clearLock(l)
	l.lost.Store(false)
	if end != nil {
		h.holders.Release(end)
	}
	if endByDefault != nil {
		h.holders.Terminate(endByDefault, fencetable.SessionLost.String())
	}
	h.unlock()
}

// noteRelease records the release of l in the metrics and the history, and notifies subscribers.
func (h *Host) noteRelease(l *Lock) {
	h.counts.HoldTimes.add(h.cfg.Now() - l.entry.Since)
	reason := ""
	if l.outlivesProcess() {
		reason = orphanedReason
	}
	h.recordEvent(notice.Released, l, l.entry.Mode, l.entry.Token, reason)
	if h.notifier.hasSubscribers() {
		n := h.lockNotice(notice.Released, l)
		n.Reason = reason
		h.notifier.publish(n)
	}
}

// revokeLock takes a lock away from its holder. A persistent lock becomes an orphan. If the holder
// has unfinished work, the value is invalidated.
func (h *Host) revokeLock(l *Lock, why string) {
	switch {
	case !l.entry.IsHeld() || l.entry.IsBecomingOrphan():
	case l.termination() != nil:
		l.rare.termination.LimitWait(why)
	default:
		if l.invalidatesOnLoss() {
			h.invalidateValueUnderLock(l)
		}
		h.endTerm(l)
		h.markLost(l, h.lockNotice(notice.Lost, l), why)
	}
}

// markLost marks l as lost, removes it from the table and sends the notice n. If the holder must be
// killed, markLost also starts the termination, and a substitute keeps the lock until the holder is
// dead.
func (h *Host) markLost(l *Lock, n notice.Notice, why string) {
	if l.Mode() != queue.None {
		h.counts.HoldTimes.add(h.cfg.Now() - l.entry.Since)
	}
	var end *holders.Termination
	grant := h.holders.LoseGrant(&l.records, h.holders.CauseOf(why))
	if grant != nil || l.isTerminatedOnLoss() || l.needsNoticeTime() {
		end = h.startTermination(l)
		end.AwaitGuard(grant)
	} else if l.entry.IsHeld() {
		h.releaseOrOrphan(l)
	}
	if l.wait != nil {
		h.finishWait(l, ErrLost)
	}

	// CheckLock relies on lost being set before clearLock resets the mode.
	l.lost.Store(true)
	h.counts.LocksLost++
	h.clearLock(l)
	if end != nil {
		l.ensureRare().termination = end
		h.holders.Terminate(end, why)
	}

	h.recordEvent(notice.Lost, l, n.Mode, n.Token, why)
	n.Reason = why
	h.notifier.notifyListener(l, n)
	h.notifier.publish(n)
}

// clearLock resets a lock that was released or lost, and withdraws its report.
func (h *Host) clearLock(l *Lock) {
	l.stopTTL()
	if g := l.unclaimedGrant(); g != nil {
		g.timer.Stop()
	}

	h.processLocks.drop(l)
	h.reporter.removeLock(l)

	l.rare = nil
	l.mode.Store(0)
	l.token.Store(0)
}
