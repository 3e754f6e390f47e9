package table

import "github.com/lockfs/lockfs/lockd/queue"

// The tasks of a process count as one owner, because a task that holds a lock might be waiting for
// another task. The exception is a lock on a directory and a conflicting one below it. A conversion,
// a fallback mode or a rename can create such a conflict while a request waits, so the table compares
// the tasks whenever it relies on one of the request's own locks.

// AreConflictingTasks reports whether l's request for the given mode and the lock o belong to
// different tasks of one process, and exclude each other through a directory. The mode that o is
// waiting for counts too. The request need not have been made yet.
func (t *Table) AreConflictingTasks(l *Lock, mode queue.Mode, o *Lock) bool {
	return t.areDifferentTasks(l, o) && t.conflictThroughDirectory(l.Ino, mode, o.Ino, queue.Join(o.Mode, o.Wanted))
}

// areDifferentTasks is false for a lock that l's process has inherited, because each process numbers
// its own tasks.
func (t *Table) areDifferentTasks(l, o *Lock) bool {
	return l.Task != 0 && o.Task != 0 && l.Task != o.Task && t.cfg.ProcessOf(l) == t.cfg.ProcessOf(o)
}

func (t *Table) conflictThroughDirectory(a uint64, aMode queue.Mode, b uint64, bMode queue.Mode) bool {
	if !queue.Compatible(aMode, bMode.Intent()) && t.isAncestor(a, b) {
		return true
	}
	return !queue.Compatible(bMode, aMode.Intent()) && t.isAncestor(b, a)
}

// isAncestor reports whether dir is above ino. It goes by the resources where they exist, as the
// intents do, because Config.Tree is ahead of them while a rename is being applied.
func (t *Table) isAncestor(dir, ino uint64) bool {
	for ino != 0 {
		if r := t.resources[ino]; r != nil {
			above := t.resources[dir]
			return above != nil && r.isBelow(above)
		}
		ino, _ = t.cfg.Tree.Parent(ino)
		if ino == dir {
			return true
		}
	}
	return false
}

// hasOwnLock reports whether one of the own locks of l's request matches. Those of conflicting tasks
// do not count.
func (t *Table) hasOwnLock(l *Lock, matches func(*Lock) bool) bool {
	for _, o := range l.ownLocks() {
		if matches(o) && !t.AreConflictingTasks(l, l.Wanted, o) {
			return true
		}
	}
	return false
}

// conflictingTaskWaits returns the waiting requests that list o as their own, but may not ignore it
// in the given mode. They are in order of arrival.
func (t *Table) conflictingTaskWaits(o *Lock, mode queue.Mode) (waits []*Lock) {
	if o.Task == 0 {
		return nil
	}
	for l := range t.ownLockUsers[o] {
		if t.areDifferentTasks(l, o) && t.conflictThroughDirectory(l.Ino, l.Wanted, o.Ino, queue.Join(o.Mode, mode)) {
			waits = append(waits, l)
		}
	}
	return sortByRank(waits)
}

// withdrawTaskExemptions stops the requests of other tasks from ignoring o, if they conflict with the
// mode that it wants. It must be called before any queue can grant that mode.
func (t *Table) withdrawTaskExemptions(o *Lock) {
	for _, l := range t.conflictingTaskWaits(o, o.Wanted) {
		t.updateExemption(l, t.ownLockUsers[o][l])
		t.updateQueuedExemptions(l)
	}
}

// TaskLockCount returns how many of a process's locks below dir are held by one task. NL locks do
// not count, because they block no request for dir.
func (t *Table) TaskLockCount(own OwnLocks, task uint32, dir uint64) int {
	r := t.resources[dir]
	if r == nil {
		return 0
	}
	indexed := t.indexedIntents[r][indexTaskKey{own.Index, uint64(task)}]
	count := int(indexed[0] + indexed[1])
	for _, o := range own.Locks {
		isCounted := own.Index != nil && t.ProcessIndexOf(o) == own.Index
		if !isCounted && o.Task == task && o.Mode.Intent() != queue.None && o.resource.isBelow(r) {
			count++
		}
	}
	return count
}
