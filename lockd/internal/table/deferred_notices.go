package table

import "github.com/lockfs/lockfs/lockd/queue"

// A million locks can block one request, and a program can make and cancel that request repeatedly.
// A crowd therefore gets its blocking notices from an incremental walk of the subtree. A single
// walk covers all the requests for one mode that arrived before the walk started, and stops as soon
// as none of those requests is waiting.

const (
	// maxNoticesPerOutput limits the Blocking events in one Output. If notifying a crowd would
	// exceed it, those notices are deferred to an incremental walk.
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

// deferredNotices tracks blocking notices that are too numerous to send immediately, and are
// instead sent by walking a subtree in batches. It holds the pending walks and the progress of the
// current one.
type deferredNotices struct {
	due        []noticeCause
	requesters map[noticeCause]Requester // the latest requester for each cause in due
	count      int                       // Blocking events since the last TakeOutput

	cause     noticeCause
	requester Requester
	resources []*resource // not yet visited
	// current is the resource being visited. Its holders at indexes below locksLeft have not been
	// visited yet. Holders only ever move toward the front of the list, so walking backward misses
	// none of them, although it may visit one twice.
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

// enterNextResource advances the walk for deferred blocking notices to the next resource. It copies
// the list of children, because their order can change between batches. The walk may miss a lock
// that is granted or moved there later, but the grant or move itself notifies that lock.
func (d *deferredNotices) enterNextResource() {
	last := len(d.resources) - 1
	r := d.resources[last]
	d.resources = d.resources[:last]
	d.current, d.locksLeft = r, r.q.HolderCount()
	for c := r.firstChild; c != nil && r.intentCount() > 0; c = c.nextSibling {
		d.resources = append(d.resources, c)
	}
}

// hasWaiter reports whether any of the requests that the deferred notices are about may still be
// waiting.
func (c noticeCause) hasWaiter() bool {
	switch {
	case c.wanted == queue.None:
		return c.top.parent.isWantedOnPath()
	case c.isRemote:
		return c.top.recall.details != nil
	}
	return c.top.q.WantedCount(c.wanted) > 0
}

// notifyOfCause sends a deferred blocking notice to l, if l still blocks the request that the
// notice is about. It is called for each lock that NotifyDeferred visits.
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
