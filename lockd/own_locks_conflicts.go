// The rivals of a request: the locks that block it, unless they belong to its own process.

package lockd

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
)

// fewConflicts is the number of rivals up to which a request looks at each of them.
const fewConflicts = 64

// findPotentialConflicts returns the rivals of a request that may belong to its process. by is nil while that
// is not known. In a crowd it looks at the locks of the process instead of those of the resource,
// if they are fewer.
func (h *Host) findPotentialConflicts(l *Lock, mode queue.Mode, by *requester) []*table.Lock {
	h.mu.AssertHeld()
	count := h.table.PotentialConflictCount(&l.entry, mode)
	if by == nil {
		if count > fewConflicts {
			return nil
		}
		return h.table.PotentialConflicts(&l.entry, mode, noLocks)
	}
	waiting := h.waiting.waitersOfProcess(h.View(), l, by.files, by.process)
	passing, passingCount := h.findWaitersWithIntents(l, by.process)
	var rivals []*table.Lock
	if count <= max(fewConflicts, passingCount+h.unindexedLocks(by).Len()) {
		rivals = h.table.PotentialConflicts(&l.entry, mode, waiting)
	} else {
		rivals = h.table.PotentialConflictsAmong(&l.entry, mode, waiting, h.findCandidates(by, passing))
	}
	if by.processIndex == nil {
		return rivals
	}
	return h.table.OmitIndexed(by.processIndex, &l.entry, mode, l.wait.flags, rivals)
}

// findWaitersWithIntents returns the waiting requests of a process that may have intents on the path of l, and
// about their number. A request without nodes below it needs only some of them.
func (h *Host) findWaitersWithIntents(l *Lock, process uint32) (_ iter.Seq[*Lock], count int) {
	all := h.waiting.byProcess[process]
	switch count = all.Len(); {
	case count == h.waiting.byTarget[waitTarget{process, l.entry.Ino}].Len():
		count = 0
	case !h.View().HasChildren(l.entry.Ino):
		count = min(count, fewConflicts)
	}
	return func(yield func(*Lock) bool) {
		left := count
		for o := range all.All {
			left--
			if left < 0 || o.entry.Ino != l.entry.Ino && !yield(o) {
				return
			}
		}
	}, count
}

// unindexedLocks returns the locks that a process has requested and that are not in its tally. It
// may lack the newest ones.
func (h *Host) unindexedLocks(by *requester) lockSet {
	if by.processIndex != nil {
		return h.reporter.processIndexes.unindexed[by.process]
	}
	return h.reporter.byRequester[by.process]
}

// mayInheritMoreThan reports whether other processes have more than so many locks on the files of a
// process.
func (h *Host) mayInheritMoreThan(by *requester, most int) bool {
	for l := range h.reporter.locksOpenInProcess(by) {
		if l.tgid == by.process {
			continue
		}
		most--
		if most < 0 {
			return true
		}
	}
	return false
}

// findCandidates returns the requests, and all locks that a process may hold outside its tally. It
// may repeat a lock.
func (h *Host) findCandidates(by *requester, requests iter.Seq[*Lock]) (list []*table.Lock) {
	rp := &h.reporter
	for _, set := range [...]iter.Seq[*Lock]{requests, h.unindexedLocks(by).All, rp.byOpener[by.process].All, rp.locksOpenInProcess(by), rp.newestLocks} {
		for l := range set {
			list = append(list, &l.entry)
		}
	}
	return list
}

// noLocks is an empty list of locks.
func noLocks(func(*table.Lock) bool) {}
