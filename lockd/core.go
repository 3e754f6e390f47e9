// This file defines core, the state shared by all components of a Host.

package lockd

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// core is the state shared by all components of a [Host]. Its mutex guards the fields of every
// component unless noted otherwise. It does not lead back to the Host: a component that has to call
// the Host declares an interface for that.
type core struct {
	cfg    Config
	log    *slog.Logger
	memory *memory.Ledger
	view   atomic.Pointer[state.View] // the state after the last applied entry

	stopped    chan struct{}  // closed by Close
	goroutines sync.WaitGroup // all goroutines of the host

	// progressSignal wakes Host.Suspend or Host.AwaitFreshLease. It is nil unless one of them is
	// waiting. The channel has capacity 1.
	progressSignal atomic.Pointer[chan struct{}]

	mu hostMutex

	// Guarded by mu.
	phase  hostPhase
	counts Counters
}

// hostPhase is a stage in the lifecycle of a Host.
type hostPhase uint8

const (
	phaseNew hostPhase = iota // before Start
	phaseRunning
	phaseDraining
	phaseClosed
)

// isActive reports whether the host has been started and is not closed. It may be draining.
func (p hostPhase) isActive() bool { return p != phaseNew && p != phaseClosed }

// isRunning reports whether the host was started and is not closed. It locks mu.
func (c *core) isRunning() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.phase.isActive()
}

// View returns the state as of the last entry that this host has applied.
func (c *core) View() *state.View { return c.view.Load() }

// Memory returns the ledger that tracks how much memory the daemon has allocated on behalf of
// clients.
func (c *core) Memory() *memory.Ledger { return c.memory }

// processes returns Config.Processes. Its methods read /proc, so the caller must not hold mu.
func (c *core) processes() Processes {
	c.mu.AssertNotHeld()
	return c.cfg.Processes
}

// wallTime returns the current wall-clock time, without a monotonic reading.
func (c *core) wallTime() time.Time { return time.Now().Round(0) }

// bootWallTime returns the wall-clock time at which CLOCK_BOOTTIME was 0. Adding a CLOCK_BOOTTIME
// reading to the result converts that reading to wall-clock time.
func (c *core) bootWallTime() time.Time { return c.wallTime().Add(-time.Duration(c.cfg.Now())) }

// runAfter calls f in a new goroutine after d, unless the host is closed first. The caller must
// hold mu; f runs without it.
func (c *core) runAfter(d time.Duration, f func()) {
	c.mu.AssertHeld()
	if c.phase == phaseClosed {
		return
	}
	c.goroutines.Add(1)
	go func() {
		defer c.goroutines.Done()
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
			f()
		case <-c.stopped:
		}
	}()
}

// noteProgress wakes Host.Suspend or Host.AwaitFreshLease, if either is waiting, to recheck its
// condition.
func (c *core) noteProgress() {
	if s := c.progressSignal.Load(); s != nil {
		wake(*s)
	}
}

// isPacingAllowed reports whether long-running work may pause between batches. It may not while a
// reload is waiting for the work to finish, or after the host has been closed.
func (c *core) isPacingAllowed() bool {
	c.mu.AssertHeld()
	return c.progressSignal.Load() == nil && c.phase != phaseClosed
}

// wake signals a channel of capacity 1 without blocking.
func wake(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
