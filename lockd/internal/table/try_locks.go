package table

import (
	"maps"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// For a try-lock that is first in its queue, the table proposes to raise the host lock, and the
// state refuses if the lock is in use. That is impossible for a try-lock behind a waiting request:
// a host can have only one raise pending per resource, and the earlier one must keep its place. The
// table proposes AskInUse for such a try-lock instead, and refuses the try-lock when another host
// responds that the lock is in use. Without a response, it is refused after Config.TryLockTimeout.

// inUseQueryState tracks a try-lock's query about whether another host is using the resource. See
// askInUse.
type inUseQueryState uint8

const (
	queryNotProposed inUseQueryState = iota
	queryProposed
	queryApplied // any later InUse response refuses the try-lock
)

// isTryLockBehindRaise reports whether l is a try-lock that is queued behind another request, and
// that request is waiting for the state to raise the host lock.
func (l *Lock) isTryLockBehindRaise() bool {
	r := l.waitResource()
	if r == nil || !l.isTryLock() || l.IsStopped() || l.Wanted == queue.NL {
		return false
	}
	head, _ := r.q.Head()
	return head.Holder != l && r.host.isRaiseQueued() && !r.host.raiseIsTryLock
}

// askInUse asks the cluster whether another host is using the resource that the try-lock l wants.
// It asks at most once each time that l starts waiting in a queue.
//
// Most try-locks need no such query, because they find out by trying to raise the host lock. A
// try-lock cannot do that while an earlier request is waiting for a raise.
func (t *Table) askInUse(l *Lock) {
	if l.waiting.inUseQuery == queryNotProposed && l.isTryLockBehindRaise() {
		l.waiting.inUseQuery = queryProposed
		op := &statepb.Command_AskInUse{AskInUse: &statepb.AskInUse{Ino: l.WaitsAt()}}
		t.propose(pendingCommand{command: &statepb.Command{Op: op}, tryLock: l})
	}
}

// applyInUseQueryResult handles the result of the AskInUse command that was proposed for the
// try-lock l. The command asks whether another host is using ino.
func (t *Table) applyInUseQueryResult(l *Lock, ino uint64, isBusy bool) {
	if l.WaitsAt() != ino || l.waiting.inUseQuery != queryProposed {
		return
	}
	l.waiting.inUseQuery = queryApplied
	if isBusy && l.isTryLockBehindRaise() {
		t.refuseRequest(l, Busy)
	}
}

// refuseQueriedTryLocks refuses the try-locks that have asked whether r is in use (see askInUse).
// It is called when another host replies that it is using r.
func (t *Table) refuseQueriedTryLocks(r *resource) {
	tries := sortByRank(slices.Collect(maps.Keys(t.tryLocks[r])))
	t.refuseTryLocks(tries, func(l *Lock) bool { return l.waiting.inUseQuery == queryApplied && l.isTryLockBehindRaise() })
}

// checkTryLocks refuses the try-locks that have waited Config.TryLockTimeout for other hosts, or
// are behind an earlier request. It retries askInUse for the rest, because that query is postponed
// while a proposal to raise the host lock is in flight.
func (t *Table) checkTryLocks() {
	t.refuseTryLocks(t.allTryLocks(), func(l *Lock) bool { return t.now >= l.waiting.tryLockDeadline || t.isTryLockOutOfTurn(l) })
	for _, l := range t.allTryLocks() {
		t.askInUse(l)
	}
}

// allTryLocks returns the waiting try-locks in order of arrival.
func (t *Table) allTryLocks() (tries []*Lock) {
	for _, atResource := range t.tryLocks {
		tries = slices.AppendSeq(tries, maps.Keys(atResource))
	}
	return sortByRank(tries)
}

// refuseTryLocks refuses the given try-locks with the reason Busy. It skips any that have stopped
// waiting, and any for which the callback returns false.
func (t *Table) refuseTryLocks(tries []*Lock, matches func(*Lock) bool) {
	for _, l := range slices.DeleteFunc(tries, func(l *Lock) bool { return !matches(l) }) {
		if l.waitResource() != nil && l.isTryLock() {
			t.refuseRequest(l, Busy)
			t.processChanges()
		}
	}
}

// moveTryLock records in Table.tryLocks that the try-lock l is waiting at r. A nil r means that l
// has stopped waiting.
func (t *Table) moveTryLock(l *Lock, r *resource) {
	from := l.waitResource()
	delete(t.tryLocks[from], l)
	if len(t.tryLocks[from]) == 0 {
		delete(t.tryLocks, from)
	}
	if r == nil {
		return
	}
	if t.tryLocks[r] == nil {
		t.tryLocks[r] = make(map[*Lock]struct{})
	}
	t.tryLocks[r][l] = struct{}{}
}
