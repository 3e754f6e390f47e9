// The ticker: the goroutine that tells the host the time.

package lockd

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// The periods of the ticker.
const (
	// while something counts in milliseconds, such as a cohort or a try
	fastTick    = 25 * time.Millisecond
	fastTickFor = 2 * time.Second // after each event that begins such a time
	maxTick     = 2 * time.Second
)

// ticker says when the host looks at the time next.
type ticker struct {
	*core
	wake        chan struct{} // wakes runTicker; holds one token
	probes      probes
	lastAliveAt atomic.Int64 // when all probes last answered

	// Guarded by core.mu.
	fastUntil int64 // until then it ticks each fastTick
	isSlow    bool  // the next tick may be more than fastTick away
	wakeDue   bool  // wake runTicker as soon as the mutex is released
}

// tickFast makes the ticker tick each fastTick for a while.
func (t *ticker) tickFast() {
	now := t.cfg.Now()
	t.wakeDue = t.wakeDue || now >= t.fastUntil
	t.fastUntil = now + int64(fastTickFor)
}

// runTicker is the goroutine that tells the table the time, renews the session and opens a new one
// after a loss.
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
		h.advanceTime(now)
		session := h.session.takeRenewal(now, alive)
		if h.session.id() == 0 && h.phase != phaseClosed && !h.session.isClosing && now-h.session.openAttempt.sent >= int64(reopenAfter) {
			h.session.open()
		}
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

// tickPeriod returns the time until the next tick. There is always a tick at the middle and at the
// end of the lease.
func (h *Host) tickPeriod(now int64) time.Duration {
	period := maxTick
	if h.session.id() == 0 || now < h.ticker.fastUntil || h.reporter.hasUnreported() || h.table.NeedsTick() {
		period = min(period, fastTick)
	}
	if h.reporter.reportedWaits.First() != nil {
		period = min(period, recheckTick)
	}
	if l := &h.session.lease; l.session != 0 {
		period = min(period, time.Duration(l.nextCheck-now))
		if left := time.Duration(l.renewalDue - now); left > 0 {
			period = min(period, left)
		} else { // a part of the daemon does not answer
			period = min(period, fastTick)
		}
	}
	return max(period, time.Millisecond)
}

// probes are functions that say whether their part of the daemon answers. They are called before
// each renewal.
type probes struct {
	mu   sync.Mutex
	list []*func() bool
}

// AddProbe adds a function that reports whether its part of the daemon (a FUSE loop) has made
// progress since the last call. It is called at every tick and must return at once. While any probe
// returns false the session is not renewed. The returned function removes the probe.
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

// allAlive reports whether all probes return true.
func (p *probes) allAlive() bool {
	p.mu.Lock()
	list := p.list
	p.mu.Unlock()
	alive := true
	for _, f := range list {
		alive = (*f)() && alive
	}
	return alive
}

// StalledFor returns how long a part of the daemon, a FUSE loop or the ticker itself, has not
// answered. It takes no lock, so it works whatever hangs. It returns 0 before Start.
func (h *Host) StalledFor() time.Duration {
	answered := h.ticker.lastAliveAt.Load()
	if answered == 0 {
		return 0
	}
	return max(0, time.Duration(h.cfg.Now()-answered))
}
