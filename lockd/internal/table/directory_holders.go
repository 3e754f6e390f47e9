package table

import "github.com/lockfs/lockfs/lockd/queue"

// A request must never queue behind one that waits for the requester. Counting it as a conversion
// takes care of new requests. But a directory's queue can have many conversions, because one lock
// below it makes conversions of all requests of that process:
//
//	P holds PR on db, Q holds PR on db/a and requests EX on db/b, P requests EX on db/c
//
// Q waits at db for P's lock. If P's request cannot be granted right away, for example because the
// host lock is too weak, it would wait behind Q's forever. The holder of a directory therefore goes
// ahead of all conversions if its lock blocks one of them. queue.Queue.Promote has the same rule for
// the conversion of a single lock.

// mustPassBlockedConversion reports whether l has to go to the head of r's queue, because a conversion
// there is waiting for a lock that l's owner holds on r.
func (t *Table) mustPassBlockedConversion(l *Lock, r *resource) bool {
	if r == l.resource {
		return t.mustPassOtherTasksKey(l, r)
	}
	return t.hasOwnLock(l, func(held *Lock) bool {
		if held.resource != r || !held.IsHeld() {
			return false
		}
		return r.hasConversion(func(e queue.Entry[*Lock]) bool {
			isBlocked := !queue.Compatible(held.Mode, e.Wanted) && !t.countsAsOwn(e.Holder, held)
			return isBlocked && e.Holder != l && e.Holder != held
		})
	})
}

// mustPassOtherTasksKey reports whether l converts a lock on the directory r which blocks another
// task's request among r's conversions.
//
// The request counts as a conversion because its process has keys in r. queue.Queue.Promote takes
// those for a sign of a deadlock, and leaves the order alone, although they may be l's own.
func (t *Table) mustPassOtherTasksKey(l *Lock, r *resource) bool {
	convertsDirectory := l.isConversion() && r.firstChild != nil
	if !convertsDirectory || l.Task == 0 || l.Flags&queue.QueCvt != 0 {
		return false
	}
	return r.hasConversion(func(e queue.Entry[*Lock]) bool {
		return e.Intent && !queue.Compatible(l.Mode, e.Wanted) && t.areDifferentTasks(l, e.Holder)
	})
}

// hasConversion reports whether one of the conversions that wait in r's queue matches.
func (r *resource) hasConversion(matches func(queue.Entry[*Lock]) bool) bool {
	for e := range r.q.WaitingEntries() {
		if !e.Convert {
			break
		}
		if matches(e) {
			return true
		}
	}
	return false
}
