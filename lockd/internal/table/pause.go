package table

import "github.com/lockfs/lockfs/lockd/queue"

// A daemon that is about to hand its session over pauses the table. The requests that wait then go
// on waiting, whatever is released or raised, so the next daemon can make each of them again from
// its beginning. They keep their places, here and in the queues of the state.
//
// Short requests are not paused. The operations on names need them, and those operations must end
// before the hand-over.

// NeverWaitsForHolder reports whether a request never waits for the holder of another lock: it is a try, or it
// requests NL.
func NeverWaitsForHolder(mode queue.Mode, flags queue.Flags) bool {
	return mode == queue.NL || flags&queue.TryFlags != 0
}

// SetPaused begins or ends a pause. During it Request and Convert grant short requests only, and
// conversions to a mode that the lock covers. A request can still be refused or cancelled.
func (t *Table) SetPaused(paused bool) {
	t.isPaused = paused
	for r := t.allResources.First(); r != nil && t.WaitingCount() > 0; r = r.links.Next() {
		if r.q.WaiterCount() > 0 {
			t.noteGrants(r, r.q.SetPaused(func(l *Lock) bool { return t.isPausedAt(l, r) }))
			t.markDirty(r)
		}
	}
	t.processChanges()
}

// isPausedAt reports whether the request of l is paused at r, a resource on its path. It passes the
// ancestors as usual, since an intent is no grant.
func (t *Table) isPausedAt(l *Lock, r *resource) bool {
	return t.isPaused && r == l.resource && !NeverWaitsForHolder(l.waiting.mainMode, l.Flags)
}

// firstUnpausedToRaiseFor returns the first waiter that is not paused, if the host lock covers all
// paused requests ahead of it. That waiter overtakes them, so a raise may be proposed for it.
func (t *Table) firstUnpausedToRaiseFor(r *resource, has queue.Mode) (queue.Entry[*Lock], bool) {
	for e := range r.q.WaitingEntries() {
		if isPaused := t.isPausedAt(e.Holder, r); !isPaused || !has.Covers(e.Wanted) {
			return e, !isPaused && !t.isBlockedHere(e.Holder, r)
		}
	}
	return queue.Entry[*Lock]{}, false
}
