// What the parts of a Host share.

package lockd

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// core is what the parts of a [Host] share. Its mutex guards the fields of all parts, where they do
// not say otherwise.
type core struct {
	host   *Host // for the few steps that involve all parts, such as unlock and the end of a wait
	cfg    Config
	log    *slog.Logger
	memory *memory.Ledger
	view   atomic.Pointer[state.View] // the state after the last applied entry

	stopped    chan struct{}  // closed by Close
	goroutines sync.WaitGroup // all goroutines of the host

	// wakes Host.Suspend and Host.AwaitFreshLease; holds one token. nil: it does not wait
	progressSignal atomic.Pointer[chan struct{}]

	mu hostMutex

	// Guarded by mu.
	phase  hostPhase
	counts Counters
}

// hostPhase is a stage in the life of a Host.
type hostPhase uint8

const (
	phaseNew hostPhase = iota // before Start
	phaseRunning
	phaseDraining
	phaseClosed
)

// unlock releases mu, and passes on the commands and notices that the parts have put out.
func (c *core) unlock() { c.host.flushAndUnlock() }

// View returns the state after the last entry that was applied here.
func (c *core) View() *state.View { return c.view.Load() }

// Memory returns the ledger of the host's client memory.
func (c *core) Memory() *memory.Ledger { return c.memory }

// processes returns Config.Processes, whose methods read /proc.
func (c *core) processes() Processes {
	c.mu.AssertNotHeld()
	return c.cfg.Processes
}

// wallTime returns the time of day.
func (c *core) wallTime() time.Time { return time.Now().Round(0) }

// bootWallTime returns the time of day at which CLOCK_BOOTTIME was 0. Adding a time of that clock
// gives its time of day.
func (c *core) bootWallTime() time.Time { return c.wallTime().Add(-time.Duration(c.cfg.Now())) }

// runAfter runs f in a goroutine after a time, unless the host is closed before.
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

// noteProgress is called when something has ended for which Host.Suspend may wait.
func (c *core) noteProgress() {
	if s := c.progressSignal.Load(); s != nil {
		wake(*s)
	}
}

// wake puts a token into a channel that holds one.
func wake(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
