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
	// truncatedLists is the set of processes with too many waiting requests for a search to list
	// them all (see maxOwnWaits). The value is true if searchAgainAfterGrant has scheduled another
	// search for the process.
	truncatedLists map[uint32]bool
}

// waitTarget is the key under which waitingLocks finds one process's requests for one resource.
type waitTarget struct {
	process uint32
	ino     uint64
}

// Limits on the list in which a waiting request records the other waiting requests of its process.
// The table uses the list to keep those requests from blocking it. Without limits, the total size
// of the lists would be quadratic.
//
// If a process has more than fewWaits waiting requests, a list includes only those for an ancestor
// or a descendant of the request's resource. Only those could block the request.
//
// A list has at most maxOwnWaits entries, plus another maxOwnWaits for each file whose descriptor
// the process may have inherited.
const (
	fewWaits    = 16
	maxOwnWaits = 128
)

func (w *waitingLocks) add(l *Lock) {
	if !l.wait.isFromOpen {
		w.byFile.add(l.File, l)
	}
	l.wait.process = l.tgid
	w.byProcess.add(l.wait.process, l)
	w.byTarget.add(waitTarget{l.wait.process, l.entry.Ino}, l)
}

func (w *waitingLocks) drop(l *Lock) {
	w.byFile.drop(l.File, l)
	w.byProcess.drop(l.wait.process, l)
	w.byTarget.drop(waitTarget{l.wait.process, l.entry.Ino}, l)
	if w.byProcess[l.wait.process].Len() == 0 {
		delete(w.truncatedLists, l.wait.process)
	}
}

// noteTruncatedList records that a search for the waiting requests of a process stopped at
// maxOwnWaits, and so missed some of them. See searchAgainAfterGrant.
func (w *waitingLocks) noteTruncatedList(process uint32) {
	if _, isKnown := w.truncatedLists[process]; !isKnown && process != 0 {
		w.truncatedLists[process] = false
	}
}

// waitersOfProcess yields the waiting requests that l's process made or may have inherited. A
// request counts as possibly inherited if it was made on one of the given open files.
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

// waitersOnSamePath yields the waiting requests that a process has made for anything above or below
// a resource. Requests for the resource itself are not included.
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
