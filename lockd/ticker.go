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

// tickerHost is what ticker needs from the Host.
type tickerHost interface {
	// tick does the periodic work, and returns the time until the next tick. isAlive is false if a
	// probe has failed. It is called without the mutex.
	tick(now int64, isAlive bool) time.Duration
}

// ticker runs the liveness probes, and decides when the host's periodic work is due.
type ticker struct {
	*core
	host        tickerHost
	wake        chan struct{} // wakes the run goroutine; capacity 1
	probes      probes
	lastAliveAt atomic.Int64 // when all probes last succeeded

	// The fields below are guarded by core.mu.
	fastUntil int64 // tick every fastTick until this time
	isSlow    bool  // the next tick may be more than fastTick away
	wakeDue   bool  // wake the run goroutine as soon as the mutex is released
}

// tickFast switches the ticker to its short interval (fastTick) for a limited time (fastTickFor).
func (t *ticker) tickFast() {
	now := t.cfg.Now()
	t.wakeDue = t.wakeDue || now >= t.fastUntil
	t.fastUntil = now + int64(fastTickFor)
}

// tickSoon asks for a tick as soon as the mutex is released.
func (t *ticker) tickSoon() { t.wakeDue = true }

// isFastAt reports whether tickFast is still in effect at the given time.
func (t *ticker) isFastAt(now int64) bool { return now < t.fastUntil }

// setPeriod records how far away the next tick is.
func (t *ticker) setPeriod(period time.Duration) { t.isSlow = period > fastTick }

// isIdle reports whether the next tick may be more than fastTick away.
func (t *ticker) isIdle() bool { return t.isSlow }

// endIdleness asks for a tick, because the host has work that cannot wait for an idle ticker.
func (t *ticker) endIdleness() {
	t.isSlow = false
	t.tickSoon()
}

// needsWakeUp reports whether a tick has been asked for.
func (t *ticker) needsWakeUp() bool { return t.wakeDue }

// takeWakeUp is like needsWakeUp, but obliges the caller to call wakeUp after releasing the mutex.
func (t *ticker) takeWakeUp() bool {
	isDue := t.wakeDue
	t.wakeDue = false
	return isDue
}

func (t *ticker) wakeUp() { wake(t.wake) }

// run is the ticker's goroutine.
func (t *ticker) run() {
	defer t.goroutines.Done()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-t.stopped:
			return
		case <-t.wake:
		case <-timer.C:
		}

		isAlive := t.probes.allAlive()
		now := t.cfg.Now()
		if isAlive {
			t.lastAliveAt.Store(now)
		}
		timer.Reset(t.host.tick(now, isAlive))
	}
}

// probes holds the liveness checks for the daemon's components. The session is renewed only if all
// of them pass.
type probes struct {
	mu   sync.Mutex
	list []*func() bool
}

func (t *ticker) addProbe(alive func() bool) (remove func()) {
	p := &t.probes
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

func (t *ticker) stalledFor() time.Duration {
	answered := t.lastAliveAt.Load()
	if answered == 0 {
		return 0
	}
	return max(0, time.Duration(t.cfg.Now()-answered))
}
