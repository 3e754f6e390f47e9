package table

import (
	"math"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A ProcessIndex is an index of the locks that one process holds. It keeps requests and releases
// fast even if the process has a million locks.
//
// A request is not blocked by the intents of its own process, so the table must know how many of
// those each directory has. Passing an index in [OwnLocks] provides these counts without listing
// every lock.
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

// An indexTaskKey identifies a whole process, or one task (such as a goroutine) within it. The
// process is represented by the index of its locks.
type indexTaskKey struct {
	owner *ProcessIndex
	task  uint64 // Lock.Task, or allTasks
}

const allTasks = math.MaxUint64

// intentCounts says how many CR and CW intents each process has on one directory. It also has an
// entry for each task, such as a goroutine, within a process. Only locks in a ProcessIndex are
// counted.
type intentCounts map[indexTaskKey][2]uint32

// Size returns the number of entries in the index, as a measure of its memory use. Each lock is one
// entry, and so is each counter of intents. An empty index has size 0.
func (y *ProcessIndex) Size() int { return y.lockCount + y.intentEntryCount }

// ProcessIndexOf returns the index that contains l, or nil.
func (t *Table) ProcessIndexOf(l *Lock) *ProcessIndex { return t.indexPositions[l].owner }

// AddToProcessIndex adds the lock l to the index y. The lock must be held, and must not already be
// in an index.
func (t *Table) AddToProcessIndex(y *ProcessIndex, l *Lock) {
	t.indexLock(y, l)
	t.processChanges()
}

// indexLock adds the lock l, in its current mode, to the index y.
//
// A waiting request ignores the intents of its own process, and may already be ignoring l's.
// Counting them again through the index would make it ignore too many. indexLock therefore updates
// such requests before it adds l's intents to the index.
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

// countIndexedLock adds l's intents to the counts of the index y if sign is 1, and subtracts them
// if sign is -1.
func (t *Table) countIndexedLock(y *ProcessIndex, l *Lock, sign int) {
	t.countIndexedIntents(l.resource.parent, indexTaskKey{y, allTasks}, intentsOf(l.Mode), sign)
	t.countIndexedIntents(l.resource.parent, indexTaskKey{y, uint64(l.Task)}, intentsOf(l.Mode), sign)
}

// countIndexedIntents updates how many intents one process or task has on dir and on each of its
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

// countIndexedWithin keeps every ProcessIndex correct when r moves to another directory. The locks
// at or below r have intents on r's ancestors. Call it with sign -1 to subtract those intents
// before the move, and with sign 1 to add them afterward.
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

// recheckQueuesAbove re-evaluates the requests that are waiting on r's ancestors. Call it when
// locks at or below r have been added to a [ProcessIndex]. Their intents then stop blocking
// requests from the same process.
func (t *Table) recheckQueuesAbove(r *resource) {
	for a := r.parent; a != nil; a = a.parent {
		if a.q.WaiterCount() > 0 {
			t.noteGrants(a, a.q.Recheck())
			t.markDirty(a)
		}
	}
}

// indexedIntentsAt counts the CR and CW intents on r that do not block l because they belong to l's
// own process. It considers only the locks in the request's [ProcessIndex].
//
// Different tasks of a process, such as goroutines, can still block each other. If one task wants
// to lock a directory, the count excludes other tasks' conflicting locks below that directory.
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

// OmitIndexed prepares a list of locks for use in [OwnLocks] together with the index y. The list
// holds locks that could conflict with l's request, and is modified in place.
//
// The table can count intents from the index alone, so most indexed locks are dropped from the
// list. The few that the table needs individually (see IndexedOnPath) are included, even if the
// caller did not list them. Waiting requests are never dropped, and the caller must list them
// itself.
func (t *Table) OmitIndexed(y *ProcessIndex, l *Lock, mode queue.Mode, flags queue.Flags, rivals []*Lock) []*Lock {
	rivals = slices.DeleteFunc(rivals, func(o *Lock) bool { return !o.IsWaiting() && t.ProcessIndexOf(o) == y })
	return append(rivals, t.PotentialConflictsAmong(l, mode, slices.Values[[]*Lock](nil), t.IndexedOnPath(y, l, mode, flags))...)
}

// IndexedOnPath returns the locks in y that are on l's resource or one of its ancestors. An index
// tells the table only about intents, so a request may need these locks in OwnLocks.Locks as well.
//
// If many locks have the same resource and mode, only a sample is returned. However, a lock on an
// ancestor is always included if it conflicts with a request for l in the given mode.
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
