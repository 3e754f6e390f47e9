package table

import "slices"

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
	at      *resource
	parts   []exemption // in the order of ownLocks
	entries []*Lock
	intents [2]uint32
}

// exemptionBy returns how its own lock o does not block l at r.
func (l *Lock) exemptionBy(o *Lock, r *resource) exemption {
	if o.resource == nil || o.resource == l.resource && r == l.resource {
		return exemption{}
	}
	return exemption{isEntry: o.resource == r || o.waitResource() == r, intents: o.intentsAt(r)}
}

// exemptionsAt returns what does not block l at r although it conflicts: locks of its owner on an
// ancestor, and intents of its owner's locks below r. The caller must not keep the list.
func (l *Lock) exemptionsAt(r *resource) (own []*Lock, intents [2]uint32) {
	if l.isConversion() {
		intents = l.intentsAt(r)
	}
	if len(l.ownLocks()) == 0 {
		return nil, intents
	}
	x := l.waiting.exemptions
	if x == nil || x.at != r {
		x = &exemptions{at: r, parts: make([]exemption, len(l.ownLocks()))}
		l.waiting.exemptions = x
		for i := range x.parts {
			l.updateExemption(i)
		}
	}
	return x.entries, [2]uint32{intents[0] + x.intents[0], intents[1] + x.intents[1]}
}

// updateExemption updates the part of the own lock at index i. It does not update the queue.
func (l *Lock) updateExemption(i int) {
	x, o := l.waiting.exemptions, l.ownLocks()[i]
	if x == nil {
		return
	}
	was, now := x.parts[i], l.exemptionBy(o, x.at)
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
		l.updateExemption(len(x.parts) - 1)
	}
}

// removeOwnLock removes o, which is no longer in the table, from the own locks of l. The last one
// takes its place.
func (t *Table) removeOwnLock(l, o *Lock) {
	w := l.waiting
	i, last := t.ownLockUsers[o][l], len(w.ownLocks)-1
	l.updateExemption(i)
	t.ownLockUsers[w.ownLocks[last]][l] = i
	t.removeOwnLockUser(o, l)
	w.ownLocks[i] = w.ownLocks[last]
	w.ownLocks = slices.Delete(w.ownLocks, last, last+1)
	if x := w.exemptions; x != nil {
		x.parts[i] = x.parts[last]
		x.parts = x.parts[:last]
	}
}
