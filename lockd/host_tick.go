// This file does the periodic work that the ticker times.

package lockd

import "time"

// tick runs the table's timers, renews the session, opens a new one after a loss, and wakes the
// reporter.
func (h *Host) tick(now int64, isAlive bool) time.Duration {
	h.mu.Lock()
	toRenew := h.session.tick(now, isAlive)
	h.reservations.DropExpired(now)
	h.sweepAbandonedKeys(now)
	period := h.tickPeriod(now)
	h.ticker.setPeriod(period)
	isReportDue := h.reporter.isDue(now)
	h.unlock()

	if isReportDue {
		h.reporter.wakeUp()
	}
	if toRenew != 0 {
		h.cfg.Log.Renew(toRenew, now)
	}
	return period
}

// tickPeriod returns the time until the next tick.
func (h *Host) tickPeriod(now int64) time.Duration {
	period := min(maxTick, h.session.timeUntilTick(now))
	if h.ticker.isFastAt(now) || h.reporter.hasUnreported() || h.table.NeedsTick() {
		period = min(period, fastTick)
	}
	if h.reporter.hasReportedWaits() {
		period = min(period, recheckTick)
	}
	return max(period, time.Millisecond)
}

// AddProbe registers a liveness check, and returns a function that removes it. alive must report,
// without blocking, whether its component (such as a FUSE loop) has made progress since the last
// call. It is called on every tick, and the session is not renewed while any probe returns false.
func (h *Host) AddProbe(alive func() bool) (remove func()) { return h.ticker.addProbe(alive) }

// StalledFor returns how long ago the host was last known to be responsive, or 0 before Start. The
// host counts as responsive at each tick on which all liveness checks pass (see [Host.AddProbe]).
// StalledFor takes no mutex, so it works even if the host is hung.
func (h *Host) StalledFor() time.Duration { return h.ticker.stalledFor() }
