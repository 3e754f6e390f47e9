// The rivals of a request: the locks that block it, unless they belong to its own process.

package lockd

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// fewRivals is the number of rivals up to which a request looks at each of them.
const fewRivals = 64

// requester is the process that makes a request.
type requester struct {
	process uint32
	files   []process.File // see Owner.Files
}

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

// findCandidates returns the requests, and all locks that a process may hold. It may repeat a lock.
func (h *Host) findCandidates(by *requester, requests lockSet) (list []*table.Lock) {
	rp := &h.reporter
	sets := []iter.Seq[*Lock]{requests.All, rp.byRequester[by.process].All, rp.byOpener[by.process].All}
	for _, file := range by.files {
		sets = append(sets, rp.openOn(file))
	}
	for _, set := range sets {
		for l := range set {
			list = append(list, &l.t)
		}
	}
	// The newest locks are not in these indexes yet.
	for l := rp.locks.first; l != nil; l = l.next {
		list = append(list, &l.t)
	}
	for i := range rp.unsent {
		if l := rp.unsent[i].lock; l != nil {
			list = append(list, &l.t)
		}
	}
	return list
}

// noLocks is an empty list of locks.
func noLocks(func(*table.Lock) bool) {}
