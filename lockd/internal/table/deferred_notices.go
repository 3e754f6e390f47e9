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

// noticeCause identifies why the locks at and below a resource need blocking notices.
type noticeCause struct {
	top      *resource
	wanted   queue.Mode // mode requested at top; None if top was moved below a waiting request
	isRemote bool       // the request comes from another host
}

// deferredNotices tracks Blocking events that are too numerous to emit immediately. To emit them
// later, the table walks the affected subtree in batches, and notifies each lock that blocks the
// request. The struct holds the walks that have yet to start, and the progress of the current one.
type deferredNotices struct {
	due        []noticeCause
	requesters map[noticeCause]Requester // the latest requester for each cause in due
	count      int                       // Blocking events since the last TakeOutput

	cause     noticeCause
	requester Requester
	resources []*resource // not yet visited
	// current is the resource being visited. Its list of holders is scanned backward, and the first
	// locksLeft holders remain to be visited. The list may change between batches, but a holder
	// only ever moves toward the front. It can therefore be visited twice, but never missed.
	current   *resource
	locksLeft int
}

// deferIfMany postpones the blocking notices for the given cause if notifying the given number of
// locks immediately would be too expensive. It reports whether it postponed them, in which case
// NotifyDeferred sends them later.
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
		case len(d.resources)+d.locksLeft == 0 || !d.cause.hasWaiter():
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

// hasWaiter reports whether the blocked requests that c describes may still be waiting. If none is,
// there is no need to notify the holders.
func (c noticeCause) hasWaiter() bool {
	switch {
	case c.wanted == queue.None:
		return c.top.parent.isWantedOnPath()
	case c.isRemote:
		return c.top.recall.details != nil
	}
	return c.top.q.WantedCount(c.wanted) > 0
}

// notifyOfCause emits a Blocking event for l if l still blocks the request that t.notices.cause
// describes. NotifyDeferred calls it for each lock that it visits.
func (t *Table) notifyOfCause(l *Lock) {
	c := t.notices.cause
	held := l.Mode
	if l.resource != c.top {
		held = held.Intent()
	}
	switch {
	case held == queue.None || l.resource != c.top && !l.resource.isBelow(c.top):
	case c.wanted == queue.None:
		t.notifyFirstBlockedAbove(l)
	case queue.Compatible(held, c.wanted):
	case c.isRemote:
		t.emit(Event{Kind: Blocking, Lock: l, Mode: c.wanted, Requester: t.notices.requester, Ino: c.top.ino})
	default:
		w, _ := c.top.q.FirstWaiterFor(c.wanted)
		if w != l && !t.isExemptFrom(w, l, c.top) {
			t.emit(Event{Kind: Blocking, Lock: l, Mode: c.wanted, Waiter: w, Ino: c.top.ino})
		}
	}
}
