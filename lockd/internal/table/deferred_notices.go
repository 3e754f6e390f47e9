package table

import "github.com/lockfs/lockfs/lockd/queue"

// A million locks can block one request, and a program can make and cancel that request repeatedly.
// A crowd therefore gets its blocking notices from an incremental walk of the subtree. A single
// walk covers all the requests for one mode that arrived before the walk started, and stops as soon
// as none of those requests is waiting.

const (
	// maxNoticesPerOutput limits the Blocking events in one Output. If the events for a crowd would
	// exceed the limit, NotifyDeferred emits them later, in batches.
	maxNoticesPerOutput = 1024
	// visitsPerBatch is the number of locks and resources that one call of NotifyDeferred visits.
	visitsPerBatch = 256
)

// A noticeCause describes blocked requests whose blockers still have to be notified. The blockers
// are locks at or below one resource.
type noticeCause struct {
	top      *resource
	wanted   queue.Mode // mode requested at top; None if top was moved below a waiting request
	isRemote bool       // the request comes from another host
}

// deferredNotices spreads out the work of telling a crowd of locks that they block a request. The
// table walks the subtree that contains those locks, and emits Blocking events in batches. The
// struct holds the walks that have yet to start, and the progress of the current one.
type deferredNotices struct {
	due        []noticeCause
	requesters map[noticeCause]Requester // the latest requester for each cause in due
	count      int                       // Blocking events since the last TakeOutput

	cause     noticeCause
	requester Requester
	resources []*resource // not yet visited
	// current is the resource being visited. Its first locksLeft holders remain to be visited, from
	// back to front. This order ensures that none is missed if the list changes between batches,
	// because holders move only toward the front. Some may be visited twice.
	current   *resource
	locksLeft int
}

// deferIfMany postpones a set of Blocking events if there are too many locks to notify immediately.
// It reports whether it did so. NotifyDeferred emits the postponed events later.
func (d *deferredNotices) deferIfMany(locks int, cause noticeCause, by Requester) bool {
	if locks <= maxRenotifiedBlockers || d.count+locks <= maxNoticesPerOutput {
		return false
	}
	if _, isDue := d.requesters[cause]; !isDue {
		d.due = append(d.due, cause)
	}
	d.requesters[cause] = by
	return true
}

// HasDeferredNotices reports whether blocking notices were postponed to a later batch, so that the
// caller should call NotifyDeferred.
func (t *Table) HasDeferredNotices() bool {
	d := &t.notices
	return len(d.due)+len(d.resources)+d.locksLeft > 0 && !t.isReloading
}

// NotifyDeferred emits the next batch of deferred Blocking events.
func (t *Table) NotifyDeferred() {
	d := &t.notices
	for looks := 0; looks < visitsPerBatch && t.HasDeferredNotices(); looks++ {
		switch {
		case len(d.resources)+d.locksLeft == 0 || !t.hasWaiter(d.cause):
			d.startNextWalk()
		case d.locksLeft > 0:
			d.locksLeft = min(d.locksLeft, d.current.q.HolderCount())
			if d.locksLeft > 0 {
				d.locksLeft--
				t.notifyOfCause(d.current.q.HolderAt(d.locksLeft))
			}
		default:
			d.enterNextResource()
		}
	}
	if len(d.resources) == 0 {
		d.resources = nil
	}
}

func (d *deferredNotices) startNextWalk() {
	d.resources, d.locksLeft = nil, 0
	if len(d.due) == 0 {
		return
	}
	d.cause, d.due = d.due[0], d.due[1:]
	d.requester, d.resources = d.requesters[d.cause], []*resource{d.cause.top}
	delete(d.requesters, d.cause)
}

// enterNextResource moves on to the next resource whose holders may need a deferred Blocking event.
// It copies that resource's list of children, because their order can change between batches. A
// lock that is later granted in the subtree or moved into it may be missed. That is harmless,
// because the grant or move emits its own Blocking events.
func (d *deferredNotices) enterNextResource() {
	last := len(d.resources) - 1
	r := d.resources[last]
	d.resources = d.resources[:last]
	d.current, d.locksLeft = r, r.q.HolderCount()
	for c := r.firstChild; c != nil && r.intentCount() > 0; c = c.nextSibling {
		d.resources = append(d.resources, c)
	}
}

// hasWaiter reports whether any request that c describes may still be waiting. If it returns false,
// the holders need not be notified.
func (t *Table) hasWaiter(c noticeCause) bool {
	switch {
	case c.wanted == queue.None:
		return t.isWantedOnPath(c.top.parent)
	case c.isRemote:
		return c.top.recall.details != nil
	}
	return t.firstWaiterFor(c.top, c.wanted) != nil
}

// firstWaiterFor returns the first request that needs a mode at r, queued or stopped, or nil.
func (t *Table) firstWaiterFor(r *resource, mode queue.Mode) *Lock {
	if l, ok := r.q.FirstWaiterFor(mode); ok {
		return l
	}
	if first := t.gate.firstFor(r.ino, mode); first != nil {
		return first.lock
	}
	return nil
}

// notifyOfCause emits a postponed Blocking event for l, provided that l still blocks the waiting
// request. That request is described by t.notices.cause.
func (t *Table) notifyOfCause(l *Lock) {
	c := t.notices.cause
	held := l.Mode
	if l.resource != c.top {
		held = held.Intent()
	}
	switch {
	case held == queue.None || !l.resource.isAtOrBelow(c.top):
	case c.wanted == queue.None:
		t.notifyFirstBlockedAbove(l)
	case queue.Compatible(held, c.wanted):
	case c.isRemote:
		t.emit(Event{Kind: Blocking, Lock: l, Mode: c.wanted, Requester: t.notices.requester, Ino: c.top.ino})
	default:
		w := t.firstWaiterFor(c.top, c.wanted)
		if w != l && !t.isExemptFrom(w, l, c.top) {
			t.emit(Event{Kind: Blocking, Lock: l, Mode: c.wanted, Waiter: w, Ino: c.top.ino})
		}
	}
}
