package table

import "github.com/lockfs/lockfs/lockd/queue"

// A daemon pauses the table before it hands over its session. Waiting requests then keep waiting,
// regardless of releases and raises, so that the new daemon can replay each of them from the start.
// They keep their positions, both here and in the state's queues.
//
// Try-locks and NL requests are not paused. Name operations need them, and those operations must
// finish before the handover.

// NeverWaitsForHolder reports whether a request is a try-lock or is for NL. Such a request never
// waits for another lock to be released.
func NeverWaitsForHolder(mode queue.Mode, flags queue.Flags) bool {
	return mode == queue.NL || flags&queue.TryFlags != 0
}

// SetPaused pauses or resumes granting. While the table is paused, it grants only try-locks, NL
// requests and conversions to the same or a weaker mode. Requests can still be refused or
// cancelled.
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

// isPausedAt reports whether the request l must keep waiting in r's queue because grants are
// paused. Intents are never paused, because a process cannot observe them.
func (t *Table) isPausedAt(l *Lock, r *resource) bool {
	return t.isPaused && r == l.resource && !NeverWaitsForHolder(l.waiting.mainMode, l.Flags)
}

// firstUnpausedToRaiseFor chooses the request for which to raise r's host lock during a reload.
// Only try-locks and NL requests are granted then, so it returns the first of those.
//
// The second result reports whether that request may overtake the paused ones ahead of it. It may
// do so only if nothing on this host blocks it, and the paused requests need no stronger host lock.
func (t *Table) firstUnpausedToRaiseFor(r *resource, has queue.Mode) (queue.Entry[*Lock], bool) {
	for e := range r.q.WaitingEntries() {
		if isPaused := t.isPausedAt(e.Holder, r); !isPaused || !has.Covers(e.Wanted) {
			return e, !isPaused && !t.isBlockedHere(e.Holder, r)
		}
	}
	return queue.Entry[*Lock]{}, false
}
