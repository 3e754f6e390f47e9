// This file indexes waiting requests, so that a request can find the others from its own process.

package lockd

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// waitingLocks indexes the host's waiting requests, so that those of one process can be found
// without scanning them all.
type waitingLocks struct {
	// byFile is keyed by the file that the descriptor is open on. It omits requests from open(2),
	// which have no descriptor yet.
	byFile    locksByFile
	byProcess locksByProcess // keyed by the requesting process
	byTarget  locksBy[waitTarget]
	// truncatedLists has an entry for each process whose waiting requests were too many for
	// waitersOfProcess to list (see maxOwnWaits). The value is true if searchAgainAfterGrant has
	// already scheduled a new search for that process's locks.
	truncatedLists map[uint32]bool
}

// waitTarget is the key under which waitingLocks finds one process's requests for one resource.
type waitTarget struct {
	process uint32
	ino     uint64
}

// Requests from one process should not block each other, so each waiting request keeps a list of
// the others. These limits keep the total size of the lists from growing quadratically.
//
// If a process has more than fewWaits waiting requests, each list covers only the ancestors and
// descendants of the requested resource. Requests elsewhere in the tree cannot conflict.
//
// A list has at most maxOwnWaits entries, plus another maxOwnWaits for each file whose descriptor
// the process may have inherited.
const (
	fewWaits    = 16
	maxOwnWaits = 128
)

func newWaitingLocks() waitingLocks {
	return waitingLocks{
		byFile:         make(locksByFile),
		byProcess:      make(locksByProcess),
		byTarget:       make(locksBy[waitTarget]),
		truncatedLists: make(map[uint32]bool),
	}
}

func (w *waitingLocks) add(l *Lock) {
	if !l.wait.isFromOpen && l.File != (process.File{}) {
		w.byFile.add(l.File, l)
	}
	l.wait.search.process = l.tgid
	w.byProcess.add(l.wait.search.process, l)
	w.byTarget.add(waitTarget{l.wait.search.process, l.entry.Ino}, l)
}

func (w *waitingLocks) drop(l *Lock) {
	w.byFile.drop(l.File, l)
	w.byProcess.drop(l.wait.search.process, l)
	w.byTarget.drop(waitTarget{l.wait.search.process, l.entry.Ino}, l)
	if w.byProcess[l.wait.search.process].Len() == 0 {
		delete(w.truncatedLists, l.wait.search.process)
	}
}

// noteTruncatedList records that a process has too many waiting requests to list them all.
// searchAgainAfterGrant then keeps the incomplete lists from blocking those requests forever.
func (w *waitingLocks) noteTruncatedList(process uint32) {
	if _, isKnown := w.truncatedLists[process]; !isKnown && process != 0 {
		w.truncatedLists[process] = false
	}
}

// waitersOfProcess yields the waiting requests that may belong to the given process, which is
// requesting l. These are the requests that it made itself, and those made on any of the given
// files. The process may share the descriptors of those files through inheritance.
func (w *waitingLocks) waitersOfProcess(v *state.View, l *Lock, files []process.File, process uint32) iter.Seq[*table.Lock] {
	return func(yield func(*table.Lock) bool) {
		own := w.byProcess[process].All
		if w.byProcess[process].Len() > fewWaits {
			own = w.waitersOnSamePath(v, waitTarget{process, l.entry.Ino})
		}
		count := 0
		for o := range own {
			count++
			if process == 0 || count > maxOwnWaits {
				w.noteTruncatedList(process)
				break
			}
			if !yield(&o.entry) {
				return
			}
		}

		// Count the process's own requests too, because it may have opened the files itself just
		// after it started.
		count = w.byProcess[process].Len()
		for _, file := range files {
			count += w.byFile[file].Len()
		}
		for _, file := range files {
			left := maxOwnWaits
			for o := range w.byFile[file].All {
				left--
				if left < 0 {
					break
				}
				if count > fewWaits && !isAbove(v, o.entry.Ino, l.entry.Ino) && !isAbove(v, l.entry.Ino, o.entry.Ino) {
					break // the file's other waiters request the same resource
				}
				if !yield(&o.entry) {
					return
				}
			}
		}
	}
}

// waitersOnSamePath yields one process's waiting requests for the ancestors and descendants of a
// resource, but not for the resource itself. The waitTarget names the process and the resource.
func (w *waitingLocks) waitersOnSamePath(v *state.View, of waitTarget) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		for _, dir := range dirsAbove(v, of.ino) {
			for l := range w.byTarget[waitTarget{of.process, dir.Ino}].All {
				if !yield(l) {
					return
				}
			}
		}
		if !v.HasChildren(of.ino) || w.byTarget[of].Len() == w.byProcess[of.process].Len() {
			return
		}
		for l := range w.byProcess[of.process].All {
			if isAbove(v, of.ino, l.entry.Ino) && !yield(l) {
				return
			}
		}
	}
}
