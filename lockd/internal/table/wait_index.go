package table

import (
	"cmp"
	"math"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A host can have tens of thousands of waiting requests, so a release or a move must not scan them
// all. This file finds just the requests that are affected.

// sortByRank sorts waiting requests in order of arrival.
func sortByRank(locks []*Lock) []*Lock {
	slices.SortFunc(locks, func(a, b *Lock) int { return cmp.Compare(a.waiting.rank, b.waiting.rank) })
	return locks
}

// waitsWithin returns the waiting requests for r and its descendants, in order of arrival. This
// includes requests that are still waiting for an intent on a directory above r. It scans either
// the subtree or all waiting requests, whichever looks smaller.
func (t *Table) waitsWithin(r *resource) (waits []*Lock) {
	if r.intentCount() < t.WaitingCount() {
		return sortByRank(t.appendWaitsWithin(nil, r))
	}
	for l := t.waitingLocks.First(); l != nil; l = l.waiting.links.Next() {
		if l.resource.isAtOrBelow(r) {
			waits = append(waits, l)
		}
	}
	return sortByRank(waits)
}

func (t *Table) appendWaitsWithin(waits []*Lock, r *resource) []*Lock {
	first := t.firstWaitingFor[r.ino]
	for l := first; l != nil; {
		waits = append(waits, l)
		if l = l.waiting.nextSame; l == first {
			break
		}
	}
	for c := r.firstChild; c != nil; c = c.nextSibling {
		waits = t.appendWaitsWithin(waits, c)
	}
	return waits
}

// waitsWithIntentAt returns the waiting requests that have an intent at r, in order of arrival. It
// scans either the intents or all waiting requests, whichever are fewer.
func (t *Table) waitsWithIntentAt(r *resource) (waits []*Lock) {
	if r.intentCount() < t.WaitingCount() {
		for l := range r.intentHolders(math.MaxInt) {
			if l.waitResource() != nil {
				waits = append(waits, l)
			}
		}
		return sortByRank(waits)
	}
	for l := t.waitingLocks.First(); l != nil; l = l.waiting.links.Next() {
		if l.intentsAt(r) != [2]uint32{} {
			waits = append(waits, l)
		}
	}
	return sortByRank(waits)
}

// removeOwnLockUser updates the reverse index Table.ownLockUsers after the lock o has been removed
// from l.ownLocks.
func (t *Table) removeOwnLockUser(o, l *Lock) {
	delete(t.ownLockUsers[o], l)
	if len(t.ownLockUsers[o]) == 0 {
		delete(t.ownLockUsers, o)
	}
}

// waitingOwnLockUsers returns the waiting requests that have the lock o in their [OwnLocks] list,
// in order of arrival.
func (t *Table) waitingOwnLockUsers(o *Lock) (locks []*Lock) {
	if len(t.ownLockUsers) == 0 {
		return nil
	}
	for l := range t.ownLockUsers[o] {
		if l.waitResource() != nil {
			locks = append(locks, l)
		}
	}
	return sortByRank(locks)
}

// setWaitResource records that l is waiting at r, or is not waiting if r is nil.
func (t *Table) setWaitResource(l *Lock, r *resource) {
	if l.isTryLock() {
		t.moveTryLock(l, r)
	}
	countWaitIntents(t.waitIntents, l, -1)
	l.waiting.resource = r
	countWaitIntents(t.waitIntents, l, 1)
}

// countWaitIntents adds the intents of the waiting request l to per-directory counts if by is 1,
// and subtracts them if by is -1. A request that is queued on a resource has an intent on every
// directory above it. A conversion does not count if the lock that it converts already has an
// intent.
func countWaitIntents(counts map[*resource][2]int, l *Lock, by int) {
	intent := l.Wanted.Intent()
	if l.waitResource() == nil || l.IsStopped() || intent == queue.None || l.Mode.Intent() != queue.None {
		return
	}
	for a := l.waitResource().parent; a != nil; a = a.parent {
		n := counts[a]
		n[intentIndex(intent)] += by
		if n == [2]int{} {
			delete(counts, a)
		} else {
			counts[a] = n
		}
	}
}
