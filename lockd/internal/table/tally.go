package table

import (
	"math"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A Tally holds granted locks of one owner, and counts their intents at each directory. A request
// that names it is exempt from these intents without a list of the locks. So neither the request
// nor the release of one of the locks costs more if the owner has a million of them. A lock stays
// in its tally until it is released. The zero value is an empty tally.
type Tally struct {
	locks     map[heldKind][]*Lock
	lockCount int
	partCount int // its entries in Table.talliedIntents
}

// heldKind is a resource with a mode in which it is held.
type heldKind struct {
	resource *resource
	mode     queue.Mode
}

// tallyPlace says where a lock is in Tally.locks.
type tallyPlace struct {
	tally *Tally
	index int
}

// tallyPart stands for the locks that one task has in a tally.
type tallyPart struct {
	tally *Tally
	task  uint64 // Lock.Task, or allTasks
}

const allTasks = math.MaxUint64

// intentCounts are the numbers of CR and CW intents that tallies have at one directory.
type intentCounts map[tallyPart][2]uint32

// Size returns the number of locks and counts in the tally. It is 0 for an empty one.
func (y *Tally) Size() int { return y.lockCount + y.partCount }

// TallyOf returns the tally of a lock, or nil.
func (t *Table) TallyOf(l *Lock) *Tally { return t.tallyPlaces[l].tally }

// AddToTally adds a held lock that is in no tally.
func (t *Table) AddToTally(y *Tally, l *Lock) {
	t.enterTally(y, l)
	t.processChanges()
}

// enterTally counts a lock in its present mode. A request that both lists the lock and names the
// tally must never be exempt twice. So the lists give up the intents before the tally has them.
func (t *Table) enterTally(y *Tally, l *Lock) {
	if y.locks == nil {
		y.locks = make(map[heldKind][]*Lock)
	}
	kind := heldKind{l.resource, l.Mode}
	t.tallyPlaces[l] = tallyPlace{y, len(y.locks[kind])}
	y.locks[kind] = append(y.locks[kind], l)
	y.lockCount++
	users := t.waitingOwnLockUsers(l)
	for _, w := range users {
		t.updateExemption(w, t.ownLockUsers[l][w])
		t.updateQueuedExemptions(w)
	}
	t.updateQueuedExemptions(l)
	t.countTalliedLock(y, l, 1)
	t.updateQueuedExemptions(l)
	t.recheckOwnersWaits(l)
	t.recheckQueuesAbove(l.resource)
}

// leaveTally takes a lock out of its tally, before its mode changes. It returns the tally, or nil.
func (t *Table) leaveTally(l *Lock) *Tally {
	place, isTallied := t.tallyPlaces[l]
	if !isTallied {
		return nil
	}
	y, kind := place.tally, heldKind{l.resource, l.Mode}
	list := y.locks[kind]
	last := len(list) - 1
	list[place.index], t.tallyPlaces[list[last]] = list[last], place
	delete(t.tallyPlaces, l)
	y.locks[kind] = slices.Delete(list, last, last+1)
	if last == 0 {
		delete(y.locks, kind)
	}
	y.lockCount--
	t.countTalliedLock(y, l, -1)
	return y
}

// countTalliedLock adds the intents of a lock to the counts of its ancestors, sign times.
func (t *Table) countTalliedLock(y *Tally, l *Lock, sign int) {
	t.countTallied(l.resource.parent, tallyPart{y, allTasks}, intentsOf(l.Mode), sign)
	t.countTallied(l.resource.parent, tallyPart{y, uint64(l.Task)}, intentsOf(l.Mode), sign)
}

// countTallied adds intents to the counts of a directory and its ancestors, sign times.
func (t *Table) countTallied(dir *resource, part tallyPart, intents [2]uint32, sign int) {
	for ; dir != nil && intents != [2]uint32{}; dir = dir.parent {
		counts := t.talliedIntents[dir]
		if counts == nil {
			counts = make(intentCounts)
			t.talliedIntents[dir] = counts
		}
		before := len(counts)
		counts[part] = addIntents(counts[part], intents, sign)
		if counts[part] == [2]uint32{} {
			delete(counts, part)
		}
		part.tally.partCount += len(counts) - before
		if len(counts) == 0 {
			delete(t.talliedIntents, dir)
		}
	}
}

// countTalliedWithin is countTalliedLock for all tallied locks at and below r, above r only.
func (t *Table) countTalliedWithin(r *resource, sign int) {
	for part, intents := range t.talliedIntents[r] {
		t.countTallied(r.parent, part, intents, sign)
	}
	if len(t.tallyPlaces) == 0 {
		return
	}
	for l := range r.q.Holders() {
		if y := t.TallyOf(l); y != nil {
			t.countTalliedLock(y, l, sign)
		}
	}
}

// recheckQueuesAbove rechecks the requests that wait above r, where a tally has got more intents.
func (t *Table) recheckQueuesAbove(r *resource) {
	for a := r.parent; a != nil; a = a.parent {
		if a.q.WaiterCount() > 0 {
			t.noteGrants(a, a.q.Recheck())
			t.markDirty(a)
		}
	}
}

// talliedIntentsAt returns the intents at r from which a request is exempt by its tally. A task
// that requests a directory is not exempt from the conflicting locks of other tasks below it.
func (t *Table) talliedIntentsAt(l *Lock, r *resource) (n [2]uint32) {
	y := l.namedTally()
	if y == nil {
		return n
	}
	n = t.talliedIntents[r][tallyPart{y, allTasks}]
	if l.Task == 0 {
		return n
	}
	below := t.talliedIntents[l.resource]
	for i := range n {
		if !queue.Compatible(l.Wanted, queue.CR+queue.Mode(i)) {
			ofOthers := below[tallyPart{y, allTasks}][i] - below[tallyPart{y, 0}][i] - below[tallyPart{y, uint64(l.Task)}][i]
			n[i] -= ofOthers
		}
	}
	return n
}

// isTalliedFor reports whether o is in the tally that the request of l names.
func (t *Table) isTalliedFor(l, o *Lock) bool {
	return l.namedTally() != nil && l.namedTally() == t.TallyOf(o)
}

// OmitTallied returns those Rivals that a request has to look at if it names a tally. It changes
// rivals, which need not contain the locks of the tally that do not wait.
func (t *Table) OmitTallied(y *Tally, l *Lock, mode queue.Mode, flags queue.Flags, rivals []*Lock) []*Lock {
	rivals = slices.DeleteFunc(rivals, func(o *Lock) bool { return !o.Waits() && t.TallyOf(o) == y })
	return append(rivals, t.RivalsAmong(l, mode, slices.Values[[]*Lock](nil), t.TalliedOnPath(y, l, mode, flags))...)
}

// TalliedOnPath returns the locks of a tally that a request may have to list nevertheless: those on
// the resources of its path. A sample of each mode is enough, except for the locks of a directory
// above that would block the request.
func (t *Table) TalliedOnPath(y *Tally, l *Lock, mode queue.Mode, flags queue.Flags) (locks []*Lock) {
	intent := mode.Intent()
	if flags&queue.AltCW != 0 {
		intent = queue.CW
	}
	for ino := l.Ino; ino != 0; ino, _ = t.cfg.Tree.Parent(ino) {
		for m := queue.CR; m <= queue.EX; m++ {
			held := y.locks[heldKind{t.resources[ino], m}]
			if len(held) > sampleSize && (ino == l.Ino || queue.Compatible(m, intent)) {
				held = takeSample(held)
			}
			locks = append(locks, held...)
		}
	}
	return locks
}
