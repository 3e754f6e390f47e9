// The index by which a request finds the waiting requests of its own process.

package lockd

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// waitingLocks holds the locks that wait, by the file and by the process. So the host need not look
// at all of them to find those of a process.
type waitingLocks struct {
	// the file on which the descriptor is open; without requests of open(2), which has no
	// descriptor yet
	byFile    locksByFile
	byProcess locksByProcess // the process of the requester
	byTarget  locksBy[waitTarget]
	// the processes with a request that has met maxOwnWaits; true: searchAgainAfterGrant is due
	truncatedLists map[uint32]bool
}

// waitTarget is a process with the resource that it requests.
type waitTarget struct {
	process uint32
	ino     uint64
}

// A request and the waiting requests of its process list each other as own locks, so the cost grows
// with the square of their number. If a process has more than fewWaits of them, a request lists
// only those that could block it: the requests for a directory above its resource, or for a node
// below it. It lists at most maxOwnWaits, and as many for each file that it may have inherited.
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

// noteTruncatedList notes that a request of a process does not list all its other ones.
func (w *waitingLocks) noteTruncatedList(process uint32) {
	if _, isKnown := w.truncatedLists[process]; !isKnown && process != 0 {
		w.truncatedLists[process] = false
	}
}

// waitersOfProcess yields the waiting locks that may be of the process that requests l. It may have
// inherited the descriptors that are open on files.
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
		// the process may have opened the files itself, right at its start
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
					break // the others request the same resource
				}
				if !yield(&o.entry) {
					return
				}
			}
		}
	}
}

// waitersOnSamePath yields the waiting locks of a process for the directories above a resource, and for
// the nodes below it.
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
