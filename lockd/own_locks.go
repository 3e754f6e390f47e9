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

// conflictingLock is a lock that may block a request, and its descriptor.
type conflictingLock struct {
	lock *table.Lock
	desc process.Descriptor
}

// collectOwnLocks returns the locks that block a request and belong to its own process. It gives up
// if it would have to look at more than maxRivals at once. While it looks at processes, after Park,
// it releases the mutex; it holds it again on return. It ends the wait if the user gets no memory
// for the list.
func (h *Host) collectOwnLocks(c *Call, l *Lock, mode queue.Mode, maxRivals int) (own table.OwnLocks, isComplete bool) {
	w := l.wait
	pid := cmp.Or(w.owner, l.tgid, l.entry.PID) // the thread of an asynchronous request may have ended
	if c != nil && c.PID != 0 {
		pid = c.PID
	}
	w.hasSample = false
	limits := inspectLimits{files: maxRivals, crowdSize: fewConflicts + 1, freeScanSize: CrowdSize, uid: l.entry.UID}
	seen, isDetached := make(map[*table.Lock]bool), w.isDetached
	// a try gets no report, which would tell whether its process is a detached heir
	mayBeDetached := !isDetached && w.flags&queue.NoQueue != 0 && h.table.PotentialConflictCount(&l.entry, mode) >= reportCrowdSize
	rivals := h.findNewConflicts(l, mode, nil, seen)
	for i := range maxLookups {
		h.unlock()
		c.ParkOnce()
		owner := h.processes().Owner(pid, w.file(l))
		if mayBeDetached {
			owner.AddFormerParents()
		}
		if i == 0 && mayBeDetached {
			isDetached = h.reporter.inspectRequester(owner, inspectLimits{files: maxRivals, crowdSize: reportCrowdSize, uid: limits.uid}).isFullScanCharged
		}
		if isDetached {
			owner.CompareWithAll()
			limits.freeScanSize = math.MaxInt // it has paid
		}
		for _, r := range rivals {
			if owner.Has(r.desc) {
				own.Locks = append(own.Locks, r.lock)
			}
		}
		by := h.reporter.inspectRequester(owner, limits)
		h.mu.Lock()
		if l.wait != w {
			break // finished or withdrawn meanwhile
		}
		w.owner, w.isDetached = by.process, w.isDetached || isDetached
		hasManyRivals := h.table.PotentialConflictCount(&l.entry, mode) > fewConflicts
		if hasManyRivals && (l.entry.Task == 0 || l.tgid == by.process) {
			by.processIndex = h.updateProcessIndex(by.process, l.entry.UID)
			own.Index, w.hasSample = cmp.Or(by.processIndex, own.Index), true
		}
		if l.wait != w {
			break // updateTally releases the mutex too
		}
		if !hasManyRivals && by.hasMoreFiles && len(h.waiting.byFile) <= maxRivals {
			// among few rivals, the files serve only to find waiting requests
			by.files, by.hasMoreFiles = slices.Collect(maps.Keys(h.waiting.byFile)), false
		}
		if by.hasMoreFiles || hasManyRivals && h.mayInheritMoreThan(by, maxRivals) {
			return own, false
		}
		if rivals = h.findNewConflicts(l, mode, by, seen); len(rivals) == 0 {
			break
		}
		if len(rivals) > maxRivals {
			return own, false
		}
	}
	if l.wait == w && len(own.Locks) > fewConflicts {
		own.Locks = h.limitOwnLocks(l, own.Locks)
	}
	return own, true
}

// limitOwnLocks shortens a long list of own locks if it can, and charges the user for the rest.
func (h *Host) limitOwnLocks(l *Lock, own []*table.Lock) []*table.Lock {
	w := l.wait
	if !h.View().HasChildren(l.entry.Ino) {
		own, w.hasSample = h.table.SampleOwnLocks(&l.entry, own), true
	}
	w.charge.UID = l.entry.UID
	if h.memory.TrySet(&w.charge, len(own)*ownLockBytes) != nil {
		h.withdrawRequest(l, w, memory.ErrLimit)
	}
	return own
}

// findNewConflicts returns the rivals of findRivals that are not in seen, and adds them to it.
func (h *Host) findNewConflicts(l *Lock, mode queue.Mode, by *requester, seen map[*table.Lock]bool) (rivals []conflictingLock) {
	for _, t := range h.findPotentialConflicts(l, mode, by) {
		if !seen[t] && h.mayBeOwn(l, mode, t.User.(*Lock)) {
			seen[t] = true
			rivals = append(rivals, conflictingLock{lock: t, desc: descriptorOf(t)})
		}
	}
	return rivals
}

// mayBeOwn reports whether a rival counts as an own lock of a request if one process has both.
func (h *Host) mayBeOwn(l *Lock, mode queue.Mode, rival *Lock) bool {
	return !waitsForSameResource(&l.entry, &rival.entry) && !rival.hasOutlivedDescriptor() && !h.areConflictingTasks(l, mode, rival)
}

// hasOutlivedDescriptor reports whether a lock has outlasted its descriptor, and so belongs to no process.
func (l *Lock) hasOutlivedDescriptor() bool {
	return l.entry.IsBecomingOrphan() || l.termination() != nil
}

// areConflictingTasks reports whether two tasks of one process exclude each other through a directory:
// one has or wants the directory in a mode that conflicts with the lock of the other one below it.
// For all other purposes the tasks count as one owner, since one of them may wait for the other.
func (h *Host) areConflictingTasks(l *Lock, mode queue.Mode, rival *Lock) bool {
	if l.entry.Task == 0 || rival.entry.Task == 0 || l.entry.Task == rival.entry.Task || l.tgid != rival.tgid {
		return false
	}
	other := queue.Join(rival.entry.Mode, rival.entry.Wanted)
	return isAbove(h.View(), rival.entry.Ino, l.entry.Ino) && !queue.Compatible(other, mode.Intent()) ||
		isAbove(h.View(), l.entry.Ino, rival.entry.Ino) && !queue.Compatible(mode, other.Intent())
}

// waitsForSameResource reports whether a rival only waits, and for the very resource of the
// request. Its owner does not matter then: requests of one process for one resource queue behind
// each other like those of strangers. A process may have thousands of them.
func waitsForSameResource(l, rival *table.Lock) bool {
	return rival.Ino == l.Ino && rival.WaitsAt() == l.Ino && !rival.IsHeld()
}

// file returns the file of the descriptor for which a request is made, or the zero value if the
// process does not have the descriptor yet.
func (w *waiter) file(l *Lock) process.File {
	if w.isFromOpen {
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
