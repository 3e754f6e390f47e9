// This file runs the ticker, the goroutine that drives timeouts, renewals and reports.

package lockd

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Tick intervals.
const (
	// fastTick is used while something needs fine-grained timing, such as a cohort or a try-lock.
	fastTick    = 25 * time.Millisecond
	fastTickFor = 2 * time.Second // how long fast ticks continue after tickFast
	maxTick     = 2 * time.Second
)

// ticker holds the state that determines when Host.runTicker next wakes up.
type ticker struct {
	*core
	wake        chan struct{} // wakes runTicker; capacity 1
	probes      probes
	lastAliveAt atomic.Int64 // when all probes last succeeded

	// The fields below are guarded by core.mu.
	fastUntil int64 // tick every fastTick until this time
	isSlow    bool  // the next tick may be more than fastTick away
	wakeDue   bool  // wake runTicker as soon as the mutex is released
}

// tickFast switches the ticker to its short interval (fastTick) for a limited time (fastTickFor).
func (t *ticker) tickFast() {
	now := t.cfg.Now()
	t.wakeDue = t.wakeDue || now >= t.fastUntil
	t.fastUntil = now + int64(fastTickFor)
}

// runTicker is the ticker's goroutine. It runs the table's timers, renews the session, opens a new
// one after a loss, and wakes the reporter.
func (h *Host) runTicker() {
	defer h.goroutines.Done()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-h.stopped:
			return
		case <-h.ticker.wake:
		case <-timer.C:
		}

		alive := h.ticker.probes.allAlive()
		now := h.cfg.Now()
		if alive {
			h.ticker.lastAliveAt.Store(now)
		}

		h.mu.Lock()
		session := h.session.tick(now, alive)
		h.reservations.dropExpired(now)
		h.sweepAbandonedKeys(now)
		period := h.tickPeriod(now)
		h.ticker.isSlow = period > fastTick
		report := h.reporter.isDue(now)
		h.unlock()

		if report {
			wake(h.reporter.wake)
		}
		if session != 0 {
			h.cfg.Log.Renew(session, now)
		}
		timer.Reset(period)
	}
}

// tickPeriod returns the time until the next tick.
func (h *Host) tickPeriod(now int64) time.Duration {
	period := min(maxTick, h.session.timeUntilTick(now))
	if now < h.ticker.fastUntil || h.reporter.hasUnreported() || h.table.NeedsTick() {
		period = min(period, fastTick)
	}
	if h.reporter.reportedWaits.First() != nil {
		period = min(period, recheckTick)
	}
	return max(period, time.Millisecond)
}

// probes holds the liveness checks for the daemon's components. The session is renewed only if all
// of them pass.
type probes struct {
	mu   sync.Mutex
	list []*func() bool
}

// AddProbe registers a liveness check, and returns a function that removes it. alive must report,
// without blocking, whether its component (such as a FUSE loop) has made progress since the last
// call. It is called on every tick, and the session is not renewed while any probe returns false.
func (h *Host) AddProbe(alive func() bool) (remove func()) {
	p := &h.ticker.probes
	p.mu.Lock()
	defer p.mu.Unlock()
	p.list = append(slices.Clone(p.list), &alive)
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.list = slices.DeleteFunc(slices.Clone(p.list), func(x *func() bool) bool { return x == &alive })
	}
}

// allAlive calls every probe, even after one has failed, and reports whether all passed.
func (p *probes) allAlive() bool {
	p.mu.Lock()
	list := p.list
	p.mu.Unlock()
	alive := true
	for _, probe := range list {
		runProbe := *probe
		if !runProbe() {
			alive = false
		}
	}
	return alive
}

// StalledFor returns how long ago the host was last known to be responsive, or 0 before Start. The
// host counts as responsive at each tick on which all liveness checks pass (see [Host.AddProbe]).
// StalledFor takes no mutex, so it works even if the host is hung.
func (h *Host) StalledFor() time.Duration {
	answered := h.ticker.lastAliveAt.Load()
	if answered == 0 {
		return 0
	}
	return max(0, time.Duration(h.cfg.Now()-answered))
}
