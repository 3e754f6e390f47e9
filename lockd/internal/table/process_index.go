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
type ProcessIndex struct {
	locks            map[resourceMode][]*Lock
	lockCount        int
	intentEntryCount int // its entries in Table.talliedIntents
}

// resourceMode is a resource with a mode in which it is held.
type resourceMode struct {
	resource *resource
	mode     queue.Mode
}

// indexPosition says where a lock is in Tally.locks.
type indexPosition struct {
	owner *ProcessIndex
	index int
}

// indexTaskKey stands for the locks that one task has in a tally.
type indexTaskKey struct {
	owner *ProcessIndex
	task  uint64 // Lock.Task, or allTasks
}

const allTasks = math.MaxUint64

// intentCounts are the numbers of CR and CW intents that tallies have at one directory.
type intentCounts map[indexTaskKey][2]uint32

// Size returns the number of locks and counts in the tally. It is 0 for an empty one.
func (y *ProcessIndex) Size() int { return y.lockCount + y.intentEntryCount }

// ProcessIndexOf returns the tally of a lock, or nil.
func (t *Table) ProcessIndexOf(l *Lock) *ProcessIndex { return t.indexPositions[l].owner }

// AddToProcessIndex adds a held lock that is in no tally.
func (t *Table) AddToProcessIndex(y *ProcessIndex, l *Lock) {
	t.indexLock(y, l)
	t.processChanges()
}

// indexLock counts a lock in its present mode. A request that both lists the lock and names the
// tally must never be exempt twice. So the lists give up the intents before the tally has them.
func (t *Table) indexLock(y *ProcessIndex, l *Lock) {
	if y.locks == nil {
		y.locks = make(map[resourceMode][]*Lock)
	}
	kind := resourceMode{l.resource, l.Mode}
	t.indexPositions[l] = indexPosition{y, len(y.locks[kind])}
	y.locks[kind] = append(y.locks[kind], l)
	y.lockCount++
	users := t.waitingOwnLockUsers(l)
	for _, w := range users {
		t.updateExemption(w, t.ownLockUsers[l][w])
		t.updateQueuedExemptions(w)
	}
	t.updateQueuedExemptions(l)
	t.countIndexedLock(y, l, 1)
	t.updateQueuedExemptions(l)
	t.recheckOwnersWaits(l)
	t.recheckQueuesAbove(l.resource)
}

// unindexLock takes a lock out of its tally, before its mode changes. It returns the tally, or nil.
func (t *Table) unindexLock(l *Lock) *ProcessIndex {
	place, isTallied := t.indexPositions[l]
	if !isTallied {
		return nil
	}
	y, kind := place.owner, resourceMode{l.resource, l.Mode}
	list := y.locks[kind]
	last := len(list) - 1
	list[place.index], t.indexPositions[list[last]] = list[last], place
	delete(t.indexPositions, l)
	y.locks[kind] = slices.Delete(list, last, last+1)
	if last == 0 {
		delete(y.locks, kind)
	}
	y.lockCount--
	t.countIndexedLock(y, l, -1)
	return y
}

// countIndexedLock adds the intents of a lock to the counts of its ancestors, sign times.
func (t *Table) countIndexedLock(y *ProcessIndex, l *Lock, sign int) {
	t.countIndexedIntents(l.resource.parent, indexTaskKey{y, allTasks}, intentsOf(l.Mode), sign)
	t.countIndexedIntents(l.resource.parent, indexTaskKey{y, uint64(l.Task)}, intentsOf(l.Mode), sign)
}

// countIndexedIntents adds intents to the counts of a directory and its ancestors, sign times.
func (t *Table) countIndexedIntents(dir *resource, part indexTaskKey, intents [2]uint32, sign int) {
	for ; dir != nil && intents != [2]uint32{}; dir = dir.parent {
		counts := t.indexedIntents[dir]
		if counts == nil {
			counts = make(intentCounts)
			t.indexedIntents[dir] = counts
		}
		before := len(counts)
		counts[part] = addIntents(counts[part], intents, sign)
		if counts[part] == [2]uint32{} {
			delete(counts, part)
		}
		part.owner.intentEntryCount += len(counts) - before
		if len(counts) == 0 {
			delete(t.indexedIntents, dir)
		}
	}
}

// countIndexedWithin is countTalliedLock for all tallied locks at and below r, above r only.
func (t *Table) countIndexedWithin(r *resource, sign int) {
	for part, intents := range t.indexedIntents[r] {
		t.countIndexedIntents(r.parent, part, intents, sign)
	}
	if len(t.indexPositions) == 0 {
		return
	}
	for l := range r.q.Holders() {
		if y := t.ProcessIndexOf(l); y != nil {
			t.countIndexedLock(y, l, sign)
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

// indexedIntentsAt returns the intents at r from which a request is exempt by its tally. A task
// that requests a directory is not exempt from the conflicting locks of other tasks below it.
func (t *Table) indexedIntentsAt(l *Lock, r *resource) (n [2]uint32) {
	y := l.processIndex()
	if y == nil {
		return n
	}
	n = t.indexedIntents[r][indexTaskKey{y, allTasks}]
	if l.Task == 0 {
		return n
	}
	below := t.indexedIntents[l.resource]
	for i := range n {
		if !queue.Compatible(l.Wanted, queue.CR+queue.Mode(i)) {
			ofOthers := below[indexTaskKey{y, allTasks}][i] - below[indexTaskKey{y, 0}][i] - below[indexTaskKey{y, uint64(l.Task)}][i]
			n[i] -= ofOthers
		}
	}
	return n
}

// isIndexedFor reports whether o is in the tally that the request of l names.
func (t *Table) isIndexedFor(l, o *Lock) bool {
	return l.processIndex() != nil && l.processIndex() == t.ProcessIndexOf(o)
}

// OmitIndexed returns those Rivals that a request has to look at if it names a tally. It changes
// rivals, which need not contain the locks of the tally that do not wait.
func (t *Table) OmitIndexed(y *ProcessIndex, l *Lock, mode queue.Mode, flags queue.Flags, rivals []*Lock) []*Lock {
	rivals = slices.DeleteFunc(rivals, func(o *Lock) bool { return !o.IsWaiting() && t.ProcessIndexOf(o) == y })
	return append(rivals, t.PotentialConflictsAmong(l, mode, slices.Values[[]*Lock](nil), t.IndexedOnPath(y, l, mode, flags))...)
}

// IndexedOnPath returns the locks of a tally that a request may have to list nevertheless: those on
// the resources of its path. A sample of each mode is enough, except for the locks of a directory
// above that would block the request.
func (t *Table) IndexedOnPath(y *ProcessIndex, l *Lock, mode queue.Mode, flags queue.Flags) (locks []*Lock) {
	intent := mode.Intent()
	if flags&queue.AltCW != 0 {
		intent = queue.CW
	}
	for ino := l.Ino; ino != 0; ino, _ = t.cfg.Tree.Parent(ino) {
		for m := queue.CR; m <= queue.EX; m++ {
			held := y.locks[resourceMode{t.resources[ino], m}]
			if len(held) > sampleSize && (ino == l.Ino || queue.Compatible(m, intent)) {
				held = takeSample(held)
			}
			locks = append(locks, held...)
		}
	}
	return locks
}
