package table

import (
	"math"

	"github.com/lockfs/lockfs/lockd/internal/intrusive"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/quota"
)

// StartSession starts a session with the given ID, and requests host locks for any local requests
// that are waiting. tokenBase is the cluster's offset for fencing tokens (see View.TokenBase). The
// lease has no expiry time until [Table.RenewLease] is first called.
func (t *Table) StartSession(id, tokenBase uint64) {
	t.EndSession()
	t.session, t.tokenBase = id, tokenBase
	t.gate.session = id
	t.resetWriteCounts(id)
	t.inJeopardy, t.grantsFrozen = false, false
	t.jeopardyStart, t.leaseEnd = 0, 0
	for r := t.allResources.First(); r != nil; r = r.links.Next() {
		t.markDirty(r)
	}
	t.processChanges()
}

// InSession reports whether the table has a session. It has none before [Table.StartSession] or
// after the lease expires.
func (t *Table) InSession() bool { return t.session != 0 }

// EndSession ends the session. Every held lock is lost, along with any pending conversion. Requests
// for new locks keep waiting for the next session, except for try-locks, which are refused.
func (t *Table) EndSession() {
	if t.session == 0 {
		return
	}

	t.resetWriteCounts(0)
	t.session = 0
	t.grantsFrozen = true
	t.inJeopardy = false
	t.refuseAdoptions()
	t.pendingOrphans = nil
	t.blockedOrphans = nil

	lost, waiting := t.collectLocks()

	// All host locks are gone, so discard every resource instead of updating each one.
	t.discardResources()

	for _, l := range lost {
		t.unindexLock(l)
		resetLock(l)
		t.emit(Event{Kind: Lost, Lock: l})
	}

	// Resubmit the waiting requests to the empty table, in their original order.
	for _, l := range waiting {
		t.resubmitRequest(l)
	}
}

// collectLocks returns the held locks, and the waiting requests for new locks in order of arrival.
func (t *Table) collectLocks() (held, waiting []*Lock) {
	for r := t.allResources.First(); r != nil; r = r.links.Next() {
		for e := range r.q.All() {
			if e.Holder.resource == r && e.Holder.Mode != queue.None {
				held = append(held, e.Holder)
			}
		}
	}
	for l := t.waitingLocks.First(); l != nil; l = l.waiting.links.Next() {
		if l.Mode == queue.None {
			waiting = append(waiting, l)
		}
	}
	return held, waiting
}

// discardResources drops every resource, along with the lists, counts and commands that refer to
// them. The caller must reset their locks.
func (t *Table) discardResources() {
	t.waitingLocks = intrusive.List[Lock]{}
	t.waitCount = quota.Counter{}
	t.lockCount = quota.Counter{}
	for r := t.allResources.First(); r != nil; r = r.links.Next() {
		r.isRemoved = true
	}
	clear(t.resources)
	clear(t.firstWaitingFor)
	clear(t.ownLockUsers)
	clear(t.tryLocks)
	clear(t.waitIntents)
	clear(t.byToken)
	t.allResources = intrusive.List[resource]{}
	t.idle = intrusive.List[resource]{}
	t.idleCount = 0
	t.pendingCommands = nil
	t.passedLocks = nil
	t.gate = gate{reports: t.cfg.Reports}
	t.slotWaits = slotWaits{}
	t.deferredQueues = nil
	t.dirtyResources = nil
	t.recalledResources = nil
	t.unusedModes = nil
	t.lowerChecksLeft = 0
	t.recallCount = 0
	t.pinCount = 0
	t.output.Proposals = nil
}

// resubmitRequest repeats a request whose resource was discarded. A try-lock is refused instead.
func (t *Table) resubmitRequest(l *Lock) {
	mode := l.waiting.mainMode
	flags := l.Flags
	since := l.Since
	try := l.isTryLock() && l.waiting.alternates&waitAfterAlternates == 0
	resetLock(l)
	if try {
		t.emit(Event{Kind: Refused, Lock: l, Reason: Busy})
		return
	}
	t.Request(l, mode, flags, OwnLocks{})
	l.Since = since
}

// resetLock clears all fields that the table has set.
func resetLock(l *Lock) {
	*l = Lock{Ino: l.Ino, PID: l.PID, UID: l.UID, Task: l.Task, User: l.User, OutlivesName: l.OutlivesName}
}

// RenewLease extends the lease. The arguments are the times at which jeopardy starts and at which
// the lease expires. Both are in nanoseconds, on the same clock as the times passed to Tick.
func (t *Table) RenewLease(halfway, end int64) {
	if t.session == 0 {
		return
	}
	t.jeopardyStart, t.leaseEnd = halfway, end
	t.checkLease()
	t.processChanges()
}

// Deadline returns the next time at which the lease changes state: the start of jeopardy, or the
// end of the lease. It returns MaxInt64 if there is no lease. Only Tick checks the lease against
// the clock. Once the deadline has passed, the caller must therefore call Tick before any other
// method that changes the table.
func (t *Table) Deadline() int64 {
	switch {
	case t.session == 0 || t.leaseEnd == 0:
		return math.MaxInt64
	case t.inJeopardy:
		return t.leaseEnd
	}
	return t.jeopardyStart
}

// checkLease enters or leaves jeopardy according to the current time, and ends the session if the
// lease has expired.
func (t *Table) checkLease() {
	if t.session == 0 || t.leaseEnd == 0 {
		return
	}
	switch {
	case t.now >= t.leaseEnd:
		t.EndSession()
	case t.now >= t.jeopardyStart && !t.inJeopardy:
		t.emit(Event{Kind: Jeopardy})
		t.setGrantsFrozen(true)
	case t.now < t.jeopardyStart && t.inJeopardy:
		t.emit(Event{Kind: Safe})
		t.setGrantsFrozen(false)
	}
}

// setGrantsFrozen enters or leaves jeopardy, during which no queue grants anything.
func (t *Table) setGrantsFrozen(frozen bool) {
	t.inJeopardy, t.grantsFrozen = frozen, frozen
	for r := t.allResources.First(); r != nil; r = r.links.Next() {
		if r.q.WaiterCount() == 0 && r.recall.details == nil {
			r.q.SetCeiling(t.ceilingOf(r)) // no waiters, so this cannot grant anything
			continue
		}
		if frozen {
			r.q.SetCeiling(t.ceilingOf(r)) // lowering the ceiling cannot grant anything
		}
		t.markDirty(r)
	}
}
