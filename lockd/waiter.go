package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// waiter holds the state of a lock request that could not be granted immediately.
type waiter struct {
	// What was requested.
	mode                queue.Mode
	flags               queue.Flags
	purpose             Purpose
	isConversion        bool
	isFromOpen          bool // the request comes from open(2)
	hasTimeout          bool
	ignoresDeadlockWait bool // see Request
	expectsLocalFS      bool // see Call
	ttl                 time.Duration
	heldSince           int64             // for a conversion, when the old mode was granted; 0 if unknown
	hold                *notice.HoldEvent // for the history, if the request adopts or sets up a hold

	// The Host's part: the blocked caller, and the outcome.
	done          chan struct{}    // closed at the end; nil for an asynchronous or interrupted request
	err           error            // why the request failed; nil if it was granted
	order         uint64           // increases with each wait, so the youngest has the highest
	setIdle       func(bool)       // see Call.Idle; nil for an asynchronous request
	timeout       *time.Timer      // enforces an asynchronous request's timeout; may be nil
	deadline      time.Time        // when timeout fires
	overtake      *time.Timer      // see scheduleSharedOvertake; may be nil
	interrupted   *interruptedWait // set while the request stays queued after an interrupt
	fence         fenceWait
	tid           uint32 // the blocked thread, or 0
	finished      bool
	accepted      bool // an asynchronous caller has been told that it is queued
	isBeyondLimit bool // the waiter limit was reached, so the request is non-blocking

	// The other owners' parts.
	isKeyPaused bool          // keyPause; while it is set, no search may run
	report      waitReport    // reporter
	search      ownLockSearch // ownLockFinder
	deadlock    deadlockWatch // deadlockDetector
}

func newWaiter(c *Call, l *Lock, r *Request, isConversion bool) *waiter {
	w := &waiter{
		isConversion: isConversion,
		mode:         r.Mode,
		ttl:          r.TTL,
		hasTimeout:   r.Wait > 0,
		isFromOpen:   r.Opens,
		fence:        fenceWait{isPersistent: l.entry.IsPersistent()},
	}
	w.flags = r.Flags
	w.purpose = r.Purpose
	w.heldSince = l.entry.Since
	w.ignoresDeadlockWait = r.IgnoresDeadlockWait || c.ignoresDeadlockWait()
	w.expectsLocalFS = c != nil && c.ExpectsLocalFS
	if isConversion && c != nil {
		w.fence.converter = c.PID
	}
	return w
}

// markIdle marks the caller as idle (see Call.Idle), so that a reload can hand its waiting request
// over. It does nothing for try-locks and NL requests, which finish quickly: Host.PauseGrants does
// not hold them back, and a reload waits for them instead.
func (w *waiter) markIdle(c *Call, l *Lock) {
	if !w.finished && l.entry.IsWaiting() && !table.NeverWaitsForHolder(w.mode, l.entry.Flags) {
		w.setIdle = c.IdleFunc()
		w.setIdle(true)
	}
}

// markActive undoes markIdle, because the caller is about to continue.
func (w *waiter) markActive() {
	if w.setIdle != nil {
		w.setIdle(false)
		w.setIdle = nil
	}
}

// isPendingOn reports whether w is still l's request and has not finished.
func (w *waiter) isPendingOn(l *Lock) bool { return !w.finished && l.wait == w }

// file returns the file on whose descriptor the request was made. A request from open(2) has no
// descriptor yet, so the result is then the zero value.
func (w *waiter) file(l *Lock) process.File {
	if w.isFromOpen {
		return process.File{}
	}
	return l.File
}
