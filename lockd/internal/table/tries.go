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

// askState says how far the AskInUse for a try has got.
type askState uint8

const (
	notAsked askState = iota
	askProposed
	askApplied // an InUse from here on counts for the try
)

// isTryBehindRaise reports whether l is a try behind a request whose raise waits in the state.
func (l *Lock) isTryBehindRaise() bool {
	r := l.waitResource()
	if r == nil || !l.isTry() || l.Wanted == queue.NL {
		return false
	}
	head, _ := r.q.Head()
	return head.Holder != l && r.host.raiseMode != queue.None && !r.host.raiseIsTry && r.host.pendingRaises == 0
}

// askInUse proposes AskInUse if a waiting request needs one.
func (t *Table) askInUse(l *Lock) {
	if l.waiting.ask == notAsked && l.isTryBehindRaise() && t.cfg.Tree.HasAskInUse() {
		l.waiting.ask = askProposed
		op := &statepb.Command_AskInUse{AskInUse: &statepb.AskInUse{Ino: l.WaitsAt()}}
		t.propose(pendingCommand{command: &statepb.Command{Op: op}, try: l})
	}
}

// applyAskAnswer processes the answer to the AskInUse for l at a resource.
func (t *Table) applyAskAnswer(l *Lock, ino uint64, isBusy bool) {
	if l.WaitsAt() != ino || l.waiting.ask != askProposed {
		return
	}
	l.waiting.ask = askApplied
	if isBusy && l.isTryBehindRaise() {
		t.refuseRequest(l, Busy)
	}
}

// refuseAskedTries refuses the tries that have asked whether r is in use on another host.
func (t *Table) refuseAskedTries(r *resource) {
	tries := sortByRank(slices.Collect(maps.Keys(t.tries[r])))
	t.refuseTries(tries, func(l *Lock) bool { return l.waiting.ask == askApplied && l.isTryBehindRaise() })
}

// checkTries refuses the tries that have no answer in time, and asks for those that came before the
// raise ahead of them was answered.
func (t *Table) checkTries() {
	t.refuseTries(t.allTries(), func(l *Lock) bool { return t.now >= l.waiting.tryDeadline })
	for _, l := range t.allTries() {
		t.askInUse(l)
	}
}

// allTries returns the waiting tries, in order of their arrival.
func (t *Table) allTries() (tries []*Lock) {
	for _, atResource := range t.tries {
		tries = slices.AppendSeq(tries, maps.Keys(atResource))
	}
	return sortByRank(tries)
}

// refuseTries refuses those of the waiting tries that match.
func (t *Table) refuseTries(tries []*Lock, matches func(*Lock) bool) {
	for _, l := range slices.DeleteFunc(tries, func(l *Lock) bool { return !matches(l) }) {
		if l.waitResource() != nil && l.isTry() {
			t.refuseRequest(l, Busy)
			t.processChanges()
		}
	}
}

// moveTry records that a try waits at r, or with nil that it has ended.
func (t *Table) moveTry(l *Lock, r *resource) {
	from := l.waitResource()
	delete(t.tries[from], l)
	if len(t.tries[from]) == 0 {
		delete(t.tries, from)
	}
	if r == nil {
		return
	}
	if t.tries[r] == nil {
		t.tries[r] = make(map[*Lock]struct{})
	}
	t.tries[r][l] = struct{}{}
}
