package table

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
)

// This file moves requests between the gate and the queues.
//
//	request ──► obstacle? ── no ──► queues ──► obstacle? ── no ──► granted
//	             ▲  │ yes                          │ yes
//	             │  ▼                              │
//	            stopped ◄──────────────────────────┘
//
// A request can enter before it knows of its obstacle, or for a reason that lapses. It is therefore
// judged again when it is reported, and just before its grant. Another host's request stops a
// try-lock only at that point, because its report may be stale.

const (
	// firstStoppedPlace puts the stopped requests behind those in the queue; see Table.Place.
	firstStoppedPlace = 1 << 62
	// reviewsPerTick limits how many stopped requests and locks of their owners one Tick examines.
	reviewsPerTick = 512
	// withdrawalTime is how long a try-lock waits to see whether its obstacle has just been canceled.
	withdrawalTime = 250 * time.Millisecond
)

// IsStoppedPlace reports whether a rank from Table.Place is that of a stopped request.
func IsStoppedPlace(rank int64) bool { return rank >= firstStoppedPlace }

// IsStopped reports whether l's request is waiting at the gate, for an earlier request.
func (l *Lock) IsStopped() bool { return l.waiting != nil && l.waiting.stopped != nil }

// AdmittedAt returns when l's waiting request last left the gate, or 0 if it never has.
func (l *Lock) AdmittedAt() int64 { return l.waiting.admittedAt }

// skipsQueue reports whether l's request goes ahead of earlier ones.
func (l *Lock) skipsQueue() bool { return l.isConversion() || l.Flags&queue.HeadQue != 0 }

// obstacleToGrant applies the gate's rule to l's request.
func (t *Table) obstacleToGrant(l *Lock) obstacle {
	if l.skipsQueue() {
		return obstacle{}
	}
	o := t.gate.findObstacle(l, l.claim())
	if !o.exists() {
		return o
	}
	if isAwaited, _ := t.isOwnerAwaited(l); isAwaited {
		return obstacle{}
	}
	return o
}

// obstacleToEntry is like obstacleToGrant, but lets the next host's first request in early, to queue
// for the host lock. Otherwise each handoff between hosts would take one more round trip. A request
// gets only one such chance, so hosts cannot keep passing a lock around without using it.
func (t *Table) obstacleToEntry(l *Lock) obstacle {
	o := t.obstacleToGrant(l)
	if !o.isOnlyHost || l.waiting.hasEnteredEarly || l.isTryLock() {
		return o
	}
	r := l.resource
	needsHostLock := r.q.WaiterCount() == 0 && !r.host.effectiveMode().Covers(l.Wanted)
	if !needsHostLock || !t.gate.isBeingServed(o.remote) {
		return o
	}
	l.waiting.hasEnteredEarly = true
	return obstacle{}
}

// stopRequest makes l's request wait at the gate.
func (t *Table) stopRequest(l *Lock, o obstacle) {
	t.markStopped(l, o)
	t.announceStop(l, o)
}

// stopQueuedRequest is stopRequest for a request that is waiting in r's queue.
func (t *Table) stopQueuedRequest(l *Lock, r *resource, o obstacle) {
	grants, _ := r.q.Cancel(l)
	t.noteGrants(r, grants)
	t.markStopped(l, o)
	t.leavePath(l, r)
	t.announceStop(l, o)
}

// stopGrantedRequest is stopRequest for a request that all queues on its path have granted.
func (t *Table) stopGrantedRequest(l *Lock, o obstacle) {
	t.markStopped(l, o) // must precede the release of its intents; see replaceGrant
	t.stopFollowers(l)
	r := l.resource
	t.noteGrants(r, r.q.Lower(l, queue.None))
	t.leavePath(l, r)
	t.announceStop(l, o)
}

// stopFollowers judges the requests that are queued on the path of l, which has just been stopped.
// Otherwise l would return behind those that were waiting for it.
func (t *Table) stopFollowers(l *Lock) {
	if !l.waiting.stopped.isFirst() {
		return // the first of its line has stopped them
	}
	path := slices.Clone(t.requestPath(l))
	for hasStoppedAny := true; hasStoppedAny; { // a follower can have followers of its own
		hasStoppedAny = false
		for _, r := range path {
			// From the back, so that removing one request does not grant the next.
			for _, e := range slices.Backward(slices.Collect(r.q.WaitingEntries())) {
				if t.stopIfBehindStopped(e.Holder, r) {
					hasStoppedAny = true
				}
			}
		}
	}
}

// stopIfBehindStopped moves l's request from r's queue to the gate if a stopped request is its
// obstacle, and reports whether it did.
func (t *Table) stopIfBehindStopped(l *Lock, r *resource) bool {
	if t.gate.isEmpty() || r.q.WantedMode(l) == queue.None {
		return false
	}
	o := t.obstacleToGrant(l)
	if !o.isLocalWait() {
		return false
	}
	t.stopQueuedRequest(l, r, o)
	return true
}

// leavePath gives up the intents and raises of a stopped request that had come as far as reached.
func (t *Table) leavePath(l *Lock, reached *resource) {
	for r := l.resource; r != nil; r = r.parent {
		if reached.isBelow(r) {
			t.noteGrants(r, r.q.ReleaseIntent(l.Wanted.Intent()))
		}
		if r.host.raiseWaiter == l {
			r.host.raiseWaiter = nil
		}
		t.markDirty(r)
	}
}

func (t *Table) markStopped(l *Lock, o obstacle) {
	if l.waitResource() == nil {
		t.addWaiting(l)
	}
	t.setWaitResource(l, nil)
	l.waiting.stopped = t.gate.add(l, t.gate.arrivalOf(l), o)
	l.waiting.place = firstStoppedPlace + int64(l.waiting.rank)
	t.setWaitResource(l, l.resource)
	t.recheckOwnersWaits(l)
	t.markDirty(l.resource)
}

// announceStop tells the holders that block a stopped request, or refuses it if it is a try-lock.
func (t *Table) announceStop(l *Lock, o obstacle) {
	if !l.isTryLock() {
		t.notifyBlockers(l, l.resource)
		t.reportDeadlock(l, l.resource)
	} else if t.gate.isKnownToWait(o) {
		t.refuseRequest(l, Busy)
	}
}

// isTryLockOutOfTurn reports whether a waiting try-lock has an obstacle that is not about to go away.
// The report of a finished wait lingers for a moment, and must not make a try-lock fail.
func (t *Table) isTryLockOutOfTurn(l *Lock) bool {
	age := t.cfg.TryLockTimeout - time.Duration(l.waiting.tryLockDeadline-t.now)
	if age < withdrawalTime || l.waitResource().host.raiseWaiter == l {
		return false
	}
	o := t.obstacleToGrant(l)
	return t.gate.isKnownToWait(o) || (o.remote != nil && IsStoppedPlace(o.remote.Rank))
}

// admitIfUnobstructed judges a stopped request again, and reports whether it has entered the queues.
func (t *Table) admitIfUnobstructed(l *Lock) bool {
	stopped := l.waiting.stopped
	if o := t.obstacleToEntry(l); o.exists() {
		stopped.setObstacle(o)
		return false
	}

	t.setWaitResource(l, nil)
	t.gate.remove(stopped)
	l.waiting.stopped = nil
	l.waiting.admittedAt = t.now
	t.setWaitResource(l, t.requestPath(l)[0])
	t.passCount++
	t.advanceRequest(l, nil)
	t.advancePassedLocks()
	return true
}

// admitRequests lets in the requests whose obstacles have gone, as far as the batch of grants allows.
func (t *Table) admitRequests() {
	for t.gate.needsRecheck && !t.isBatchFull() {
		for _, ln := range t.gate.takeUnblockedLines(t.gate.hasGone) {
			t.admitLine(ln)
		}
	}
}

func (t *Table) admitLine(ln *line) {
	for ln.Len() > 0 {
		if t.isBatchFull() {
			t.gate.forgetObstacle(ln)
			return
		}
		if !t.admitIfUnobstructed(ln.first().lock) {
			return
		}
	}
}

// reviewStopped reviews some of the stopped requests, each in turn. It notices the reasons to let one
// in that have no event of their own, such as a new wait for its owner's lock, or a rename.
func (t *Table) reviewStopped() {
	budget := reviewsPerTick
	for left := t.gate.count; left > 0 && budget > 0 && !t.gate.isEmpty() && !t.isReloading; left-- {
		budget -= 1 + t.review(t.gate.nextToReview())
	}
}

// review brings a stopped request up to date with the reports. It returns how many of the owner's
// locks it has examined.
func (t *Table) review(x *stoppedRequest) (examined int) {
	t.gate.setArrival(x, t.gate.arrivalOf(x.lock))
	if x.isFirst() {
		t.gate.forgetObstacle(x.line)
	}
	isAwaited, examined := t.isOwnerAwaited(x.lock)
	if isAwaited {
		t.admitIfUnobstructed(x.lock)
	}
	return examined
}

// applyOwnWaitReport judges a request again when its report has been applied, which settles its
// position among those that were made at about the same time.
func (t *Table) applyOwnWaitReport(id uint64) {
	if t.gate.isOpen() {
		return
	}
	l := t.cfg.Reports.FindWait(id)
	switch {
	case l == nil || !l.IsWaiting():
	case l.IsStopped():
		t.review(l.waiting.stopped)
	case !l.isTryLock():
		o := t.obstacleToGrant(l)
		isQueuedAsNextHost := o.isOnlyHost && l.resource.host.raiseWaiter == l && l.isInOwnQueue()
		if o.exists() && !isQueuedAsNextHost {
			t.stopQueuedRequest(l, l.waitResource(), o)
			t.stopFollowers(l)
		}
	}
}

// restoreArrivals orders the stopped requests after the table has missed their reports.
func (t *Table) restoreArrivals() {
	for range t.gate.count {
		x := t.gate.nextToReview()
		t.gate.setArrival(x, t.gate.arrivalOf(x.lock))
	}
	t.gate.noteNewView()
}

// extendCohort reopens r's cohort if its first waiter can be granted, and no other host has an
// earlier request. The recalling host would only pass the lock back.
func (t *Table) extendCohort(r *resource) {
	if !r.recall.cohortEnded {
		return
	}
	head, waiting := r.q.Head()
	if !waiting || head.Intent || head.Convert || head.Holder.skipsQueue() {
		return
	}
	l := head.Holder
	isGrantable := r.host.effectiveMode().Covers(l.Wanted) && queue.Compatible(r.q.GroupMode(), l.Wanted)
	if isGrantable && t.gate.reportOf(l) != nil && !t.gate.findObstacle(l, l.claim()).exists() {
		r.recall.cohortEnded = false
		r.recall.details.startedAt = t.now
		r.recall.details.cohortLeft = 1
	}
}
