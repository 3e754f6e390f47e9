// This file finds a request's potential conflicts: the locks that block it unless they turn out to
// belong to the requesting process.

package lockd

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
)

// fewConflicts is the threshold for finding a process's own locks by brute force. Up to this many
// conflicting locks, the host checks the owner of each one. With more, it first inspects the
// process to narrow down the candidates.
const fewConflicts = 64

// findPotentialConflicts returns the locks that conflict with l's request and might belong to the
// requesting process. The last argument describes that process, or is nil if the process has not
// been inspected yet. If there are many conflicts, the search goes through either the process's
// locks or the resource's, whichever are fewer.
func (f *ownLockFinder) findPotentialConflicts(l *Lock, mode queue.Mode, by *requester) []*table.Lock {
	f.mu.AssertHeld()
	count := f.table.PotentialConflictCount(&l.entry, mode)
	if by == nil {
		if count > fewConflicts {
			return nil
		}
		return f.table.PotentialConflicts(&l.entry, mode, noLocks)
	}

	waiting := f.waiting.waitersOfProcess(f.View(), l, by.files, by.process)
	passing, passingCount := f.findWaitersWithIntents(l, by.process)
	var rivals []*table.Lock
	if count <= max(fewConflicts, passingCount+f.processLocks.unindexedLocks(by).Len()) {
		rivals = f.table.PotentialConflicts(&l.entry, mode, waiting)
	} else {
		rivals = f.table.PotentialConflictsAmong(&l.entry, mode, waiting, f.processLocks.findCandidates(by, passing))
	}
	if by.processIndex == nil {
		return rivals
	}
	return f.table.OmitIndexed(by.processIndex, &l.entry, mode, l.wait.flags, rivals)
}

// findWaitersWithIntents returns a process's waiting requests that may hold intents on the
// directories above l's resource. It also returns an estimate of their number. For a resource
// without children, the result is only a sample of at most fewConflicts requests.
func (f *ownLockFinder) findWaitersWithIntents(l *Lock, process uint32) (_ iter.Seq[*Lock], count int) {
	all := f.waiting.byProcess[process]
	switch count = all.Len(); {
	case count == f.waiting.byTarget[waitTarget{process, l.entry.Ino}].Len():
		count = 0
	case !f.View().HasChildren(l.entry.Ino):
		count = min(count, fewConflicts)
	}
	return func(yield func(*Lock) bool) {
		left := count
		for o := range all.All {
			left--
			if left < 0 {
				return
			}
			if o.entry.Ino != l.entry.Ino && !yield(o) {
				return
			}
		}
	}, count
}

// noLocks is an empty iterator.
func noLocks(func(*table.Lock) bool) {}
