// The rivals of a request: the locks that block it, unless they belong to its own process.

package lockd

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
)

// fewRivals is the number of rivals up to which a request looks at each of them.
const fewRivals = 64

// findRivals returns the rivals of a request that may belong to its process. by is nil while that
// is not known. In a crowd it looks at the locks of the process instead of those of the resource,
// if they are fewer.
func (h *Host) findRivals(l *Lock, mode queue.Mode, by *requester) []*table.Lock {
	h.mu.AssertHeld()
	count := h.table.RivalCount(&l.t, mode)
	if by == nil {
		if count > fewRivals {
			return nil
		}
		return h.table.Rivals(&l.t, mode, noLocks)
	}
	waiting := h.waiting.ofProcess(h.View(), l, by.files, by.process)
	passing, passingCount := h.findPassing(l, by.process)
	var rivals []*table.Lock
	if count <= max(fewRivals, passingCount+h.untalliedLocks(by).Len()) {
		rivals = h.table.Rivals(&l.t, mode, waiting)
	} else {
		rivals = h.table.RivalsAmong(&l.t, mode, waiting, h.findCandidates(by, passing))
	}
	if by.tally == nil {
		return rivals
	}
	return h.table.OmitTallied(by.tally, &l.t, mode, l.wait.flags, rivals)
}

// findPassing returns the waiting requests of a process that may have intents on the path of l, and
// about their number. A request without nodes below it needs only some of them.
func (h *Host) findPassing(l *Lock, process uint32) (_ iter.Seq[*Lock], count int) {
	all := h.waiting.byProcess[process]
	switch count = all.Len(); {
	case count == h.waiting.byTarget[waitTarget{process, l.t.Ino}].Len():
		count = 0
	case !h.View().HasChildren(l.t.Ino):
		count = min(count, fewRivals)
	}
	return func(yield func(*Lock) bool) {
		left := count
		for o := range all.All {
			left--
			if left < 0 || o.t.Ino != l.t.Ino && !yield(o) {
				return
			}
		}
	}, count
}

// untalliedLocks returns the locks that a process has requested and that are not in its tally. It
// may lack the newest ones.
func (h *Host) untalliedLocks(by *requester) lockSet {
	if by.tally != nil {
		return h.reporter.tallies.missing[by.process]
	}
	return h.reporter.byRequester[by.process]
}

// mayInheritMore reports whether other processes have more than so many locks on the files of a
// process.
func (h *Host) mayInheritMore(by *requester, most int) bool {
	for l := range h.reporter.openIn(by) {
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
	for _, set := range [...]iter.Seq[*Lock]{requests, h.untalliedLocks(by).All, rp.byOpener[by.process].All, rp.openIn(by), rp.newestLocks} {
		for l := range set {
			list = append(list, &l.t)
		}
	}
	return list
}

// noLocks is an empty list of locks.
func noLocks(func(*table.Lock) bool) {}
