package table

import "github.com/lockfs/lockfs/lockd/queue"

// A request whose process holds a lock in a directory normally keeps its intent there. Between two
// tasks of that process, this would be a deadlock:
//
//	task 1 holds db/x, task 2 waits for db/x and so has CW on db, task 1 requests EX on db
//
// Task 2's request is a blocked sibling of task 1's, and has to retreat too. But it can share the
// intent of task 1's key, so it would return at once, and retreat again, forever. Only a granted
// lock on db keeps it out. Blocked siblings therefore retreat in the step that grants the directory,
// and never earlier.

// maxSiblingLooks limits the search for the lock that blocks a request at a subdirectory.
const maxSiblingLooks = 256

// A blockedSibling is a request that may have to wait until another task releases the blocker.
type blockedSibling struct{ request, blocker *Lock }

// findTaskBlocker returns the lock that makes request a blocked sibling of a conversion on r, or
// nil. That is any lock of the conversion's task at or below the resource where the request waits.
// Even a compatible one can block it, by way of an earlier request on any host.
func (t *Table) findTaskBlocker(request *Lock, r *resource, conversion *Lock) *Lock {
	if conversion == nil || conversion.resource != r {
		return nil
	}
	if request.Mode.Intent() != queue.None || !t.AreConflictingTasks(conversion, conversion.Wanted, request) {
		return nil
	}
	isOfTask := func(o *Lock) bool { return o.Task == conversion.Task && t.isExemptFrom(conversion, o, r) }

	at := request.waitResource()
	for o := range at.q.ConflictingHolders(queue.EX) {
		if isOfTask(o) {
			return o
		}
	}
	for o := range at.intentHolders(maxSiblingLooks) {
		if isOfTask(o) && o.Mode.Intent() != queue.None {
			return o
		}
	}
	return nil
}

// blockedSiblings returns the blocked siblings of a conversion on r, in order of arrival.
func (t *Table) blockedSiblings(r *resource, conversion *Lock) (siblings []blockedSibling) {
	if conversion.Task == 0 {
		return nil
	}
	for _, request := range t.waitsWithIntentAt(r) {
		if blocker := t.findTaskBlocker(request, r, conversion); blocker != nil {
			siblings = append(siblings, blockedSibling{request, blocker})
		}
	}
	return siblings
}

// awaitsSiblingRetreat reports whether a waiter has blocked siblings, and will be granted as soon as
// r's ceiling allows it.
func (t *Table) awaitsSiblingRetreat(r *resource, waiter queue.Entry[*Lock]) bool {
	return t.retreatableBlockers(r, waiter) != [2]bool{} && len(t.blockedSiblings(r, waiter.Holder)) > 0
}

// retreatAndGrant is retreatAll for a conversion with blocked siblings. It does nothing unless r's
// queue can then grant the conversion.
func (t *Table) retreatAndGrant(r *resource, conversion *Lock, blocking [2]bool, siblings []blockedSibling) bool {
	ceiling := r.q.Ceiling()
	if r.isBlockedByCeiling(conversion) || !t.retreatAll(r, conversion, blocking) {
		return false
	}
	t.noteGrants(r, r.q.SetCeiling(ceiling))

	// The siblings count as conversions at r. The caller would find that out too, but for one at a
	// time and in any order, which would shuffle them.
	for _, s := range siblings {
		if r.q.WantedMode(s.request) != queue.None {
			t.addOwnLock(s.request, s.blocker)
			t.recheckWaiting(s.request)
		}
	}
	return true
}

func (r *resource) isBlockedByCeiling(l *Lock) bool {
	for b := range r.q.Blockers(l) {
		return b.Ceiling // it is yielded first
	}
	return false
}
