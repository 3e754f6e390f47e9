package table

import (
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
	if l.waiting.ask = askApplied; isBusy && l.isTryBehindRaise() {
		t.refuseRequest(l, Busy)
	}
}

// refuseAskedTries refuses the tries that have asked whether r is in use on another host.
func (t *Table) refuseAskedTries(r *resource) {
	t.refuseTries(func(l *Lock) bool {
		return l.waitResource() == r && l.waiting.ask == askApplied && l.isTryBehindRaise()
	})
}

// checkTries refuses the tries that have no answer in time, and asks for those that came before the
// raise ahead of them was answered.
func (t *Table) checkTries() {
	t.refuseTries(func(l *Lock) bool { return t.now >= l.waiting.tryDeadline })
	for l := t.firstWaiting; l != nil && t.tryCount > 0; l = l.waiting.next {
		t.askInUse(l)
	}
}

// refuseTries refuses the waiting tries that match.
func (t *Table) refuseTries(matches func(*Lock) bool) {
	var tries []*Lock
	for l := t.firstWaiting; l != nil && t.tryCount > 0; l = l.waiting.next {
		if l.isTry() && matches(l) {
			tries = append(tries, l)
		}
	}
	for _, l := range tries {
		if l.waitResource() != nil && l.isTry() {
			t.refuseRequest(l, Busy)
			t.processChanges()
		}
	}
}
