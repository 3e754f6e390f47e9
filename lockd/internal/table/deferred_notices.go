package table

import "github.com/lockfs/lockfs/lockd/queue"

// A million locks can block one request, and a program can make and withdraw that request again and
// again. So a crowd gets its blocking notices from a walk that goes on in parts. One walk serves
// all requests for a mode that came before its start, and it ends as soon as none waits any more.

const (
	// maxNoticesPerOutput is the number of Blocking events in one Output from which on walks are used.
	maxNoticesPerOutput = 1024
	// visitsPerBatch is the number of locks and resources that one call of NotifyDeferred looks at.
	visitsPerBatch = 256
)

// noticeCause is the reason for a walk over the locks at and below a resource.
type noticeCause struct {
	top      *resource
	wanted   queue.Mode // requested at top; None: top was moved below a request
	isRemote bool       // the request is of another host
}

// deferredNotices are the walks that are due, and the one under way.
type deferredNotices struct {
	due        []noticeCause
	requesters map[noticeCause]Requester // the latest one of each cause in due
	count      int                       // Blocking events since the last TakeOutput

	cause     noticeCause
	requester Requester
	resources []*resource // still to be looked at
	// The holders of current before the index locksLeft are still to be looked at. They only move
	// toward the front, so a walk from the back misses none. It may meet one twice.
	current   *resource
	locksLeft int
}

// deferIfMany notes that a walk is due if so many locks cannot be notified at once, and reports
// whether it did.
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

// HasDeferredNotices reports whether NotifyDeferred has something to do.
func (t *Table) HasDeferredNotices() bool {
	d := &t.notices
	return len(d.due)+len(d.resources)+d.locksLeft > 0 && !t.isReloading
}

// NotifyDeferred emits the next part of the deferred Blocking events.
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

// enterNextResource copies the children of a resource, since their order can change between two
// parts. A lock that is granted or moved there later has notices of its own.
func (d *deferredNotices) enterNextResource() {
	last := len(d.resources) - 1
	r := d.resources[last]
	d.resources = d.resources[:last]
	d.current, d.locksLeft = r, r.q.HolderCount()
	for c := r.firstChild; c != nil && r.intentCount() > 0; c = c.nextSibling {
		d.resources = append(d.resources, c)
	}
}

// hasWaiter reports whether a request may still wait because of which the walk is made.
func (c noticeCause) hasWaiter() bool {
	switch {
	case c.wanted == queue.None:
		return c.top.parent.isWantedOnPath()
	case c.isRemote:
		return c.top.recall.details != nil
	}
	return c.top.q.WantedCount(c.wanted) > 0
}

// notifyOfCause notifies a lock of the walk, if it still blocks the request.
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
