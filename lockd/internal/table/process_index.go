package table

import (
	"math"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A ProcessIndex keeps requests and releases fast even for a process with a million locks. It
// contains the process's held locks, and counts their intents at each directory. A request that
// refers to the index can ignore those intents without having to list the individual locks. A lock
// stays in its index until it is released. The zero value is an empty index.
type ProcessIndex struct {
	locks            map[resourceMode][]*Lock
	lockCount        int
	intentEntryCount int // number of its entries in Table.indexedIntents
}

// resourceMode is the key by which a ProcessIndex groups its locks.
type resourceMode struct {
	resource *resource
	mode     queue.Mode
}

// indexPosition is a lock's location in ProcessIndex.locks.
type indexPosition struct {
	owner *ProcessIndex
	index int
}

// indexTaskKey selects locks in a ProcessIndex: either those of one task within the process (see
// Lock.Task), or all of them.
type indexTaskKey struct {
	owner *ProcessIndex
	task  uint64 // Lock.Task, or allTasks
}

const allTasks = math.MaxUint64

// intentCounts holds the number of CR and CW intents that each indexed process and task has at one
// directory.
type intentCounts map[indexTaskKey][2]uint32

// Size returns the number of locks and intent counters in the index, which is 0 if it is empty.
func (y *ProcessIndex) Size() int { return y.lockCount + y.intentEntryCount }

// ProcessIndexOf returns the index that contains l, or nil.
func (t *Table) ProcessIndexOf(l *Lock) *ProcessIndex { return t.indexPositions[l].owner }

// AddToProcessIndex adds the lock l to the index y. The lock must be held, and must not already be
// in an index.
func (t *Table) AddToProcessIndex(y *ProcessIndex, l *Lock) {
	t.indexLock(y, l)
	t.processChanges()
}

// indexLock adds the lock l, in its current mode, to the index y. A waiting request ignores the
// intents of its own process, which it finds both in its list of that process's locks and in the
// index. It must not subtract l's intents twice, so they are removed from the totals for each such
// list before they are added to the index.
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

// unindexLock removes l from its ProcessIndex and returns that index, or nil if it had none. It
// must be called before l's mode changes.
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

// countIndexedLock updates the index y's intent counts at every ancestor of l's resource. It adds
// l's intents if sign is 1, and subtracts them if sign is -1.
func (t *Table) countIndexedLock(y *ProcessIndex, l *Lock, sign int) {
	t.countIndexedIntents(l.resource.parent, indexTaskKey{y, allTasks}, intentsOf(l.Mode), sign)
	t.countIndexedIntents(l.resource.parent, indexTaskKey{y, uint64(l.Task)}, intentsOf(l.Mode), sign)
}

// countIndexedIntents updates the intent counts of one indexed process or task, at dir and all its
// ancestors. It adds the given intents if sign is 1, and subtracts them if sign is -1.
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

// countIndexedWithin updates the intent counts at r's ancestors when r is moved. It adds the
// intents of all indexed locks at and below r if sign is 1, and subtracts them if sign is -1.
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

// recheckQueuesAbove re-evaluates the requests waiting at r's ancestors, after a ProcessIndex has
// gained intents there.
func (t *Table) recheckQueuesAbove(r *resource) {
	for a := r.parent; a != nil; a = a.parent {
		if a.q.WaiterCount() > 0 {
			t.noteGrants(a, a.q.Recheck())
			t.markDirty(a)
		}
	}
}

// indexedIntentsAt returns the number of CR and CW intents at r that do not block l because they
// belong to locks in its process's index. If l belongs to a task (see Lock.Task) and requests a
// directory, the conflicting locks of other tasks below that directory still block it.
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

// isIndexedFor reports whether o is in the ProcessIndex that l's request refers to.
func (t *Table) isIndexedFor(l, o *Lock) bool {
	return l.processIndex() != nil && l.processIndex() == t.ProcessIndexOf(o)
}

// OmitIndexed shortens a list of the locks that could conflict with l's request, given that the
// request will refer to the index y. It drops the locks that the index accounts for, and then adds
// back those that the table must still know individually (see IndexedOnPath). The caller therefore
// does not need to include indexed locks, unless they are waiting. The slice is modified in place.
func (t *Table) OmitIndexed(y *ProcessIndex, l *Lock, mode queue.Mode, flags queue.Flags, rivals []*Lock) []*Lock {
	rivals = slices.DeleteFunc(rivals, func(o *Lock) bool { return !o.IsWaiting() && t.ProcessIndexOf(o) == y })
	return append(rivals, t.PotentialConflictsAmong(l, mode, slices.Values[[]*Lock](nil), t.IndexedOnPath(y, l, mode, flags))...)
}

// IndexedOnPath returns the locks in the index y that are held on l's resource or its ancestors.
// The index lets a request ignore only intents, so the caller may have to pass these locks
// individually in OwnLocks. The result has only a sample of the locks in each mode, but includes
// every lock on an ancestor that would block the request.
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
