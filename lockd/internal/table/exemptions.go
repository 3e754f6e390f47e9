package table

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A request is exempt from the locks and intents of its owner, with one exception: another lock on
// the request's own resource does block it. An owner may have a million locks below a directory, so
// the change of one lock updates only its part of the exemptions.

// exemption is the part of one own lock in the exemptions of a request.
type exemption struct {
	isEntry bool // it holds the resource where the request waits, or waits there
	intents [2]uint32
}

// exemptions are those of one request at one resource.
type exemptions struct {
	resource *resource
	parts    []exemption // in the order of ownLocks
	entries  []*Lock
	intents  [2]uint32
}

// exemptionBy returns how its own lock o does not block l at r.
func (t *Table) exemptionBy(l, o *Lock, r *resource) exemption {
	if o.resource == nil || o.resource == l.resource && r == l.resource {
		return exemption{}
	}
	return exemption{isEntry: o.resource == r || o.waitResource() == r, intents: t.unindexedIntents(l, o, r)}
}

// unindexedIntents returns the intents of o at r, without those that the tally of l's request has.
func (t *Table) unindexedIntents(l, o *Lock, r *resource) [2]uint32 {
	n := o.intentsAt(r)
	if n != [2]uint32{} && t.isIndexedFor(l, o) {
		return addIntents(n, intentsOf(o.Mode), -1)
	}
	return n
}

// isExemptFrom reports whether l is not blocked by o, which conflicts with it at r.
func (t *Table) isExemptFrom(l, o *Lock, r *resource) bool {
	if o.resource == l.resource && r == l.resource {
		return false
	}
	return t.listsAsOwn(l, o) || o.resource != r && t.isIndexedFor(l, o) && (l.Task == 0 || o.Task == 0 || l.Task == o.Task)
}

// updateQueuedExemptions gives the exemptions of l to the queue where it waits, if it does.
func (t *Table) updateQueuedExemptions(l *Lock) {
	if r := l.waitResource(); r != nil && r.q.WantedMode(l) != queue.None {
		t.noteGrants(r, r.q.SetOwn(t.exemptionsAt(l, r)))
	}
}

// exemptionsAt returns a request with what does not block l at r although it conflicts: locks of
// its owner on an ancestor, and intents of its owner's locks below r. The caller must not keep the
// list.
func (t *Table) exemptionsAt(l *Lock, r *resource) queue.Request[*Lock] {
	req := queue.Request[*Lock]{Holder: l}
	if l.isConversion() {
		req.OwnIntents = t.unindexedIntents(l, l, r)
	}
	if l.processIndex() != nil {
		req.MoreOwnIntents = func() [2]uint32 { return t.indexedIntentsAt(l, r) }
	}
	if len(l.ownLocks()) == 0 {
		return req
	}
	x := l.waiting.exemptions
	if x == nil || x.resource != r {
		x = &exemptions{resource: r, parts: make([]exemption, len(l.ownLocks()))}
		l.waiting.exemptions = x
		for i := range x.parts {
			t.updateExemption(l, i)
		}
	}
	req.OwnEntries, req.OwnIntents = x.entries, addIntents(req.OwnIntents, x.intents, 1)
	return req
}

// updateExemption updates the part of the own lock at index i. It does not update the queue.
func (t *Table) updateExemption(l *Lock, i int) {
	x, o := l.waiting.exemptions, l.ownLocks()[i]
	if x == nil {
		return
	}
	was, now := x.parts[i], t.exemptionBy(l, o, x.resource)
	x.parts[i] = now
	for k := range x.intents {
		x.intents[k] += now.intents[k] - was.intents[k]
	}
	switch {
	case now.isEntry && !was.isEntry:
		x.entries = append(x.entries, o)
	case was.isEntry && !now.isEntry:
		x.entries = slices.DeleteFunc(x.entries, func(e *Lock) bool { return e == o })
	}
}

// listsAsOwn reports whether o is among the own locks of l.
func (t *Table) listsAsOwn(l, o *Lock) bool {
	_, isListed := t.ownLockUsers[o][l]
	return isListed
}

// addOwnLock adds o to the own locks of l, unless it is among them.
func (t *Table) addOwnLock(l, o *Lock) {
	if t.listsAsOwn(l, o) {
		return
	}
	if t.ownLockUsers[o] == nil {
		t.ownLockUsers[o] = make(map[*Lock]int)
	}
	w := l.waiting
	t.ownLockUsers[o][l] = len(w.ownLocks)
	w.ownLocks = append(w.ownLocks, o)
	if x := w.exemptions; x != nil {
		x.parts = append(x.parts, exemption{})
		t.updateExemption(l, len(x.parts)-1)
	}
}

// removeOwnLock removes o, which is no longer in the table, from the own locks of l. The last one
// takes its place.
func (t *Table) removeOwnLock(l, o *Lock) {
	w := l.waiting
	i, last := t.ownLockUsers[o][l], len(w.ownLocks)-1
	t.updateExemption(l, i)
	t.ownLockUsers[w.ownLocks[last]][l] = i
	t.removeOwnLockUser(o, l)
	w.ownLocks[i] = w.ownLocks[last]
	w.ownLocks = slices.Delete(w.ownLocks, last, last+1)
	if x := w.exemptions; x != nil {
		x.parts[i] = x.parts[last]
		x.parts = x.parts[:last]
	}
}
