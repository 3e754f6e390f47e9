package table

import "github.com/lockfs/lockfs/lockd/queue"

// A request for a directory counts as a conversion if its process holds a key there. That includes
// another task's key, whose holder may be waiting for the request. The request has then only
// borrowed its priority, and must not keep the other conversions waiting:
//
//	task 1 holds PR on db/b, another host holds db/a and waits for db/b,
//	task 2 requests PR on db, task 1 requests EX on db/c
//
// Task 2 waits for the other host, which waits for task 1. If task 1 waited behind task 2, all three
// would hang, although everybody takes their keys in order. A request with borrowed priority
// therefore stays ahead of new requests, but behind all other conversions.

// deferBorrowers moves the requests with borrowed priority behind r's other conversions, if the
// first waiter is one of them. They keep their order. The caller must then recheck r's queue.
func (t *Table) deferBorrowers(r *resource) {
	if head, waiting := r.q.Head(); !waiting || !t.borrowsPriority(r, head) {
		return
	}

	var borrowers []*Lock
	hasOtherConversion := false
	for e := range r.q.WaitingEntries() {
		if !e.Convert {
			break
		}
		if t.borrowsPriority(r, e) {
			borrowers = append(borrowers, e.Holder)
		} else {
			hasOtherConversion = true
		}
	}
	if !hasOtherConversion {
		return
	}
	for _, l := range borrowers {
		r.q.Requeue(l)
		t.assignPlace(l, r)
	}
}

// borrowsPriority reports whether a waiter is among r's conversions, although it requests a new lock
// on r and its task holds nothing below r.
func (t *Table) borrowsPriority(r *resource, waiter queue.Entry[*Lock]) bool {
	l := waiter.Holder
	requestsNewLockHere := l.resource == r && !l.skipsQueue()
	return waiter.Convert && requestsNewLockHere && l.Task != 0 && !t.taskHoldsBelow(l, r)
}

// taskHoldsBelow reports whether l's task has a lock with an intent on r. A lock that names no task
// belongs to all of them.
func (t *Table) taskHoldsBelow(l *Lock, r *resource) bool {
	if y := l.processIndex(); y != nil {
		for _, task := range []uint64{uint64(l.Task), 0} {
			if t.indexedIntents[r][indexTaskKey{y, task}] != [2]uint32{} {
				return true
			}
		}
	}
	return t.hasOwnLock(l, func(o *Lock) bool {
		return !t.areDifferentTasks(l, o) && o.Mode.Intent() != queue.None && o.resource.isBelow(r)
	})
}
