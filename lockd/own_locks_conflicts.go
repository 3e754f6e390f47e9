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

// findWaitersWithIntents returns a process's waiting requests that may hold intents on the
// directories above l's resource. It also returns an estimate of their number. For a resource
// without children, the result is only a sample of at most fewConflicts requests.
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
			if left < 0 {
				return
			}
			if o.entry.Ino != l.entry.Ino && !yield(o) {
				return
			}
		}
	}, count
}

// unindexedLocks returns the locks that a process has requested, except for those that are already
// in its table.ProcessIndex. The result may omit locks that are too new to have been reported.
func (h *Host) unindexedLocks(by *requester) lockSet {
	if by.processIndex != nil {
		return h.reporter.processIndexes.unindexed[by.process]
	}
	return h.reporter.byRequester[by.process]
}

// mayInheritMoreThan reports whether the number of locks that a requester might have inherited
// exceeds the given limit. A lock counts if another process took it on a file that the requester
// has open.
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

// findCandidates returns the locks that might belong to the requesting process. The caller supplies
// the process's waiting requests, which are included in the result. The process's
// table.ProcessIndex is not searched, and the result may contain duplicates.
func (h *Host) findCandidates(by *requester, requests iter.Seq[*Lock]) (list []*table.Lock) {
	rp := &h.reporter
	for _, set := range [...]iter.Seq[*Lock]{requests, h.unindexedLocks(by).All, rp.byOpener[by.process].All, rp.locksOpenInProcess(by), rp.newestLocks} {
		for l := range set {
			list = append(list, &l.entry)
		}
	}
	return list
}

// noLocks is an empty iterator.
func noLocks(func(*table.Lock) bool) {}
