package table

import (
	"math"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A ProcessIndex keeps requests and releases fast even for a process with a million locks. It
// contains the process's held locks, and counts their intents at each directory.
//
// A request is not blocked by the intents of its own process, so the table needs to know how many
// there are. Passing the index in [OwnLocks] provides those counts without listing the individual
// locks.
//
// A lock stays in its index until it is released. The zero value is an empty index.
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

// indexTaskKey selects either all locks in a ProcessIndex, or only those of one task. A task is a
// part of a process, such as a goroutine; see Lock.Task.
type indexTaskKey struct {
	owner *ProcessIndex
	task  uint64 // Lock.Task, or allTasks
}

const allTasks = math.MaxUint64

// intentCounts holds the numbers of CR and CW intents at one directory, for the locks in each
// ProcessIndex. It has a total for each process, and a subtotal for each value of Lock.Task.
type intentCounts map[indexTaskKey][2]uint32

// Size returns the number of locks in the index, plus the number of per-directory intent counts
// that are kept for them. An empty index has size 0.
func (y *ProcessIndex) Size() int { return y.lockCount + y.intentEntryCount }

// ProcessIndexOf returns the index that contains l, or nil.
func (t *Table) ProcessIndexOf(l *Lock) *ProcessIndex { return t.indexPositions[l].owner }

// AddToProcessIndex adds the lock l to the index y. The lock must be held, and must not already be
// in an index.
func (t *Table) AddToProcessIndex(y *ProcessIndex, l *Lock) {
	t.indexLock(y, l)
	t.processChanges()
}

// indexLock adds the lock l, in its current mode, to the given index.
//
// A waiting request ignores the intents of its own process. It gets their number from two sources:
// its ownLocks list and the index. If l is in such a list, its intents must never be counted by
// both. indexLock therefore removes them from the list's count before it adds them to the index.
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

// countIndexedLock updates the number of intents that the given index records at each ancestor of
// l's resource. It adds l's intents if sign is 1, and subtracts them if sign is -1.
func (t *Table) countIndexedLock(y *ProcessIndex, l *Lock, sign int) {
	t.countIndexedIntents(l.resource.parent, indexTaskKey{y, allTasks}, intentsOf(l.Mode), sign)
	t.countIndexedIntents(l.resource.parent, indexTaskKey{y, uint64(l.Task)}, intentsOf(l.Mode), sign)
}

// countIndexedIntents updates the intent counts that are stored under the given key, at dir and all
// its ancestors. It adds the given intents if sign is 1, and subtracts them if sign is -1.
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

// countIndexedWithin updates the intent counts at r's ancestors when r is moved. It covers every
// lock at or below r that is in a ProcessIndex. Their intents are added if sign is 1, and
// subtracted if sign is -1.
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

// recheckQueuesAbove re-evaluates the requests waiting at r's ancestors. Call it after adding locks
// at or below r to the counts of a [ProcessIndex]. That process's requests can then ignore the
// intents of those locks, and so may become grantable.
func (t *Table) recheckQueuesAbove(r *resource) {
	for a := r.parent; a != nil; a = a.parent {
		if a.q.WaiterCount() > 0 {
			t.noteGrants(a, a.q.Recheck())
			t.markDirty(a)
		}
	}
}

// indexedIntentsAt returns how many CR and CW intents at r the request l may ignore because they
// belong to its own process. It counts only the locks in the [ProcessIndex] that was passed with
// the request.
//
// A process may be divided into tasks, such as goroutines; see Lock.Task. If a task requests a
// directory, it must still wait for other tasks' conflicting locks below that directory. The
// intents of those locks are therefore left out.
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

// isIndexedFor reports whether the lock o is in the [ProcessIndex] that was passed with the request
// l.
func (t *Table) isIndexedFor(l, o *Lock) bool {
	return l.processIndex() != nil && l.processIndex() == t.ProcessIndexOf(o)
}

// OmitIndexed shortens a list of the locks that could conflict with l's request, in place. The
// caller must pass the index y along with the result in [OwnLocks].
//
// OmitIndexed drops the held locks that are in the index, because the table can count their intents
// from the index alone. It then adds any locks from the index that the table needs individually
// (see IndexedOnPath). The list therefore need not include locks that are in the index, unless they
// are waiting.
func (t *Table) OmitIndexed(y *ProcessIndex, l *Lock, mode queue.Mode, flags queue.Flags, rivals []*Lock) []*Lock {
	rivals = slices.DeleteFunc(rivals, func(o *Lock) bool { return !o.IsWaiting() && t.ProcessIndexOf(o) == y })
	return append(rivals, t.PotentialConflictsAmong(l, mode, slices.Values[[]*Lock](nil), t.IndexedOnPath(y, l, mode, flags))...)
}

// IndexedOnPath returns the locks in the index y that are held on l's resource or its ancestors.
// When a request comes with an index, the table uses the index only to count the process's intents.
// The caller may therefore have to list these locks in OwnLocks.Locks as well.
//
// If many locks have the same resource and mode, only a few of them are returned. However, the
// result includes every lock on an ancestor that would block the request.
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
