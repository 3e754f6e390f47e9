package table

import (
	"maps"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A try that is first in its queue gets a raise of its own, which the state refuses if the lock is
// in use. A try behind a waiting request cannot: the host has one raise for each resource, and that
// must keep its place. So the table proposes AskInUse for such a try, and refuses it when a host
// answers. A try without an answer is refused after Config.TryTimeout.

// inUseQueryState says how far the AskInUse for a try has got.
type inUseQueryState uint8

const (
	queryNotProposed inUseQueryState = iota
	queryProposed
	queryApplied // an InUse from here on counts for the try
)

// isTryLockBehindRaise reports whether l is a try behind a request whose raise waits in the state.
func (l *Lock) isTryLockBehindRaise() bool {
	r := l.waitResource()
	if r == nil || !l.isTryLock() || l.Wanted == queue.NL {
		return false
	}
	head, _ := r.q.Head()
	return head.Holder != l && r.host.raiseMode != queue.None && !r.host.raiseIsTryLock && r.host.pendingRaises == 0
}

// askInUse proposes AskInUse if a waiting request needs one.
func (t *Table) askInUse(l *Lock) {
	if l.waiting.inUseQuery == queryNotProposed && l.isTryLockBehindRaise() && t.cfg.Tree.HasAskInUse() {
		l.waiting.inUseQuery = queryProposed
		op := &statepb.Command_AskInUse{AskInUse: &statepb.AskInUse{Ino: l.WaitsAt()}}
		t.propose(pendingCommand{command: &statepb.Command{Op: op}, tryLock: l})
	}
}

// applyInUseQueryResult processes the answer to the AskInUse for l at a resource.
func (t *Table) applyInUseQueryResult(l *Lock, ino uint64, isBusy bool) {
	if l.WaitsAt() != ino || l.waiting.inUseQuery != queryProposed {
		return
	}
	l.waiting.inUseQuery = queryApplied
	if isBusy && l.isTryLockBehindRaise() {
		t.refuseRequest(l, Busy)
	}
}

// refuseQueriedTryLocks refuses the tries that have asked whether r is in use on another host.
func (t *Table) refuseQueriedTryLocks(r *resource) {
	tries := sortByRank(slices.Collect(maps.Keys(t.tryLocks[r])))
	t.refuseTryLocks(tries, func(l *Lock) bool { return l.waiting.inUseQuery == queryApplied && l.isTryLockBehindRaise() })
}

// checkTryLocks refuses the tries that have no answer in time, and asks for those that came before the
// raise ahead of them was answered.
func (t *Table) checkTryLocks() {
	t.refuseTryLocks(t.allTryLocks(), func(l *Lock) bool { return t.now >= l.waiting.tryLockDeadline })
	for _, l := range t.allTryLocks() {
		t.askInUse(l)
	}
}

// allTryLocks returns the waiting tries, in order of their arrival.
func (t *Table) allTryLocks() (tries []*Lock) {
	for _, atResource := range t.tryLocks {
		tries = slices.AppendSeq(tries, maps.Keys(atResource))
	}
	return sortByRank(tries)
}

// refuseTryLocks refuses those of the waiting tries that match.
func (t *Table) refuseTryLocks(tries []*Lock, matches func(*Lock) bool) {
	for _, l := range slices.DeleteFunc(tries, func(l *Lock) bool { return !matches(l) }) {
		if l.waitResource() != nil && l.isTryLock() {
			t.refuseRequest(l, Busy)
			t.processChanges()
		}
	}
}

// moveTryLock records that a try waits at r, or with nil that it has ended.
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
