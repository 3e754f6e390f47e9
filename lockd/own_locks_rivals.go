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
// if they are fewer. The caller holds the mutex.
func (h *Host) findRivals(l *Lock, mode queue.Mode, by *requester) []*table.Lock {
	count := h.table.RivalCount(&l.t, mode)
	if by == nil {
		if count > fewRivals {
			return nil
		}
		return h.table.Rivals(&l.t, mode, noLocks)
	}
	waiting := h.waiting.ofProcess(h.View(), l, by.files, by.process)
	if count > fewRivals && !h.View().HasChildren(l.t.Ino) {
		sample := h.table.SampleRivals(&l.t, mode, l.wait.flags|l.t.Flags, h.requestedBy(by.process, l, mode))
		if sample != nil {
			l.wait.hasSample = true
			return h.table.RivalsAmong(&l.t, mode, waiting, sample)
		}
	}
	// they have intents on the directories that they have passed
	passing := h.waiting.byProcess[by.process]
	if passing.Len() == h.waiting.byTarget[waitTarget{by.process, l.t.Ino}].Len() {
		passing = lockSet{}
	}
	if count <= max(fewRivals, passing.Len()+h.reporter.byRequester[by.process].Len()) {
		return h.table.Rivals(&l.t, mode, waiting)
	}
	return h.table.RivalsAmong(&l.t, mode, waiting, h.findCandidates(by, passing))
}

// requestedBy returns the held locks that a process has requested, if they count as its own for a
// request.
func (h *Host) requestedBy(process uint32, l *Lock, mode queue.Mode) iter.Seq[*table.Lock] {
	return func(yield func(*table.Lock) bool) {
		for _, set := range [...]iter.Seq[*Lock]{h.reporter.byRequester[process].All, h.reporter.newestLocks} {
			for o := range set {
				if o.tgid == process && o.t.Held() && h.mayBeOwn(l, mode, o) && !yield(&o.t) {
					return
				}
			}
		}
	}
}

// findCandidates returns the requests, and all locks that a process may hold. It may repeat a lock.
func (h *Host) findCandidates(by *requester, requests lockSet) (list []*table.Lock) {
	rp := &h.reporter
	for _, set := range [...]iter.Seq[*Lock]{requests.All, rp.reportedBy([]uint32{by.process}), rp.openIn(by), rp.newestLocks} {
		for l := range set {
			list = append(list, &l.t)
		}
	}
	return list
}

// noLocks is an empty list of locks.
func noLocks(func(*table.Lock) bool) {}
