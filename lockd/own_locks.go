// Which of the locks that block a request belong to its own process: an owner's locks on a
// directory do not block its requests below it.

package lockd

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// maxLookups is how often the rivals of a request are looked at, if new ones appear while the host
// looks at processes.
const maxLookups = 3

// ownLockBytes is the client memory for each own lock of a request that has more than fewRivals,
// and for each lock and each count in a tally.
const ownLockBytes = 128

// rival is a lock that may block a request, and its descriptor.
type rival struct {
	lock *table.Lock
	desc process.Descriptor
}

// lookUpOwnLocks returns the locks that block a request and belong to its own process. It gives up
// if it would have to look at more than maxRivals at once. While it looks at processes, after Park,
// it releases the mutex; it holds it again on return. It ends the wait if the user gets no memory
// for the list.
func (h *Host) lookUpOwnLocks(c *Call, l *Lock, mode queue.Mode, maxRivals int) (own table.Own, isComplete bool) {
	w := l.wait
	pid := cmp.Or(w.owner, l.tgid, l.t.PID) // the thread of an asynchronous request may have ended
	if c != nil && c.PID != 0 {
		pid = c.PID
	}
	w.hasSample = false
	limits := lookLimits{files: maxRivals, crowdSize: fewRivals + 1, freeSize: ManyLocks, uid: l.t.UID}
	seen, isDetached := make(map[*table.Lock]bool), w.isDetached
	// a try gets no report, which would tell whether its process is a detached heir
	mayBeDetached := !isDetached && w.flags&queue.NoQueue != 0 && h.table.RivalCount(&l.t, mode) >= reportedCrowd
	rivals := h.newRivals(l, mode, nil, seen)
	for i := range maxLookups {
		h.unlock()
		c.ParkOnce()
		owner := h.processes().Owner(pid, w.file(l))
		if mayBeDetached {
			owner.AddFormerParents()
		}
		if i == 0 && mayBeDetached {
			isDetached = h.reporter.lookAtRequester(owner, lookLimits{files: maxRivals, crowdSize: reportedCrowd, uid: limits.uid}).hasPaid
		}
		if isDetached {
			owner.CompareWithAll()
			limits.freeSize = math.MaxInt // it has paid
		}
		for _, r := range rivals {
			if owner.Has(r.desc) {
				own.Locks = append(own.Locks, r.lock)
			}
		}
		by := h.reporter.lookAtRequester(owner, limits)
		h.mu.Lock()
		if l.wait != w {
			break // finished or withdrawn meanwhile
		}
		w.owner, w.isDetached = by.process, w.isDetached || isDetached
		hasManyRivals := h.table.RivalCount(&l.t, mode) > fewRivals
		if hasManyRivals && (l.t.Task == 0 || l.tgid == by.process) {
			by.tally = h.updateTally(by.process, l.t.UID)
			own.Tally, w.hasSample = cmp.Or(by.tally, own.Tally), true
		}
		if l.wait != w {
			break // updateTally releases the mutex too
		}
		if !hasManyRivals && by.hasMoreFiles && len(h.waiting.byFile) <= maxRivals {
			// among few rivals, the files serve only to find waiting requests
			by.files, by.hasMoreFiles = slices.Collect(maps.Keys(h.waiting.byFile)), false
		}
		if by.hasMoreFiles || hasManyRivals && h.mayInheritMore(by, maxRivals) {
			return own, false
		}
		if rivals = h.newRivals(l, mode, by, seen); len(rivals) == 0 {
			break
		}
		if len(rivals) > maxRivals {
			return own, false
		}
	}
	if l.wait == w && len(own.Locks) > fewRivals {
		own.Locks = h.limitOwnLocks(l, own.Locks)
	}
	return own, true
}

// limitOwnLocks shortens a long list of own locks if it can, and charges the user for the rest.
func (h *Host) limitOwnLocks(l *Lock, own []*table.Lock) []*table.Lock {
	w := l.wait
	if !h.View().HasChildren(l.t.Ino) {
		own, w.hasSample = h.table.SampleOwnLocks(&l.t, own), true
	}
	w.charge.UID = l.t.UID
	if h.memory.TrySet(&w.charge, len(own)*ownLockBytes) != nil {
		h.withdrawLock(l, w, memory.ErrLimit)
	}
	return own
}

// newRivals returns the rivals of findRivals that are not in seen, and adds them to it.
func (h *Host) newRivals(l *Lock, mode queue.Mode, by *requester, seen map[*table.Lock]bool) (rivals []rival) {
	for _, t := range h.findRivals(l, mode, by) {
		if !seen[t] && h.mayBeOwn(l, mode, t.User.(*Lock)) {
			seen[t] = true
			rivals = append(rivals, rival{lock: t, desc: descriptorOf(t)})
		}
	}
	return rivals
}

// mayBeOwn reports whether a rival counts as an own lock of a request if one process has both.
func (h *Host) mayBeOwn(l *Lock, mode queue.Mode, rival *Lock) bool {
	return !waitsForSameResource(&l.t, &rival.t) && !rival.isEnding() && !h.areRivalTasks(l, mode, rival)
}

// isEnding reports whether a lock has outlasted its descriptor, and so belongs to no process.
func (l *Lock) isEnding() bool {
	return l.t.IsLeaving() || l.holderEnd() != nil
}

// areRivalTasks reports whether two tasks of one process exclude each other through a directory:
// one has or wants the directory in a mode that conflicts with the lock of the other one below it.
// For all other purposes the tasks count as one owner, since one of them may wait for the other.
func (h *Host) areRivalTasks(l *Lock, mode queue.Mode, rival *Lock) bool {
	if l.t.Task == 0 || rival.t.Task == 0 || l.t.Task == rival.t.Task || l.tgid != rival.tgid {
		return false
	}
	other := queue.Join(rival.t.Mode, rival.t.Wanted)
	return isAbove(h.View(), rival.t.Ino, l.t.Ino) && !queue.Compatible(other, mode.Intent()) ||
		isAbove(h.View(), l.t.Ino, rival.t.Ino) && !queue.Compatible(mode, other.Intent())
}

// waitsForSameResource reports whether a rival only waits, and for the very resource of the
// request. Its owner does not matter then: requests of one process for one resource queue behind
// each other like those of strangers. A process may have thousands of them.
func waitsForSameResource(l, rival *table.Lock) bool {
	return rival.Ino == l.Ino && rival.WaitsAt() == l.Ino && !rival.Held()
}

// file returns the file of the descriptor for which a request is made, or the zero value if the
// process does not have the descriptor yet.
func (w *waiter) file(l *Lock) process.File {
	if w.opens {
		return process.File{}
	}
	return l.File
}

// isAbove reports whether a directory is an ancestor of another node.
func isAbove(v *state.View, dir, ino uint64) bool {
	for n := v.Node(ino); n != nil; n = v.Node(n.Parent) {
		if n.Parent == dir {
			return true
		}
	}
	return false
}

// descriptorOf returns a lock's descriptor as package process identifies it.
func descriptorOf(t *table.Lock) process.Descriptor {
	l := t.User.(*Lock)
	d := process.Descriptor{Opener: t.PID, FallbackThread: l.Opener, File: l.File, Opened: l.Opened}
	if l.tgid != 0 {
		d.Opener = l.tgid // the process, since the thread may have ended
	}
	return d
}
