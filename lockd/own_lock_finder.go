// This file finds a request's own locks: the conflicting locks that belong to the requesting
// process. They matter because a process's lock on a directory does not block its own requests
// below that directory.

package lockd

import (
	"cmp"
	"iter"
	"maps"
	"math"
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/pace"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// maxLookups limits how many times collectOwnLocks searches for the locks of the requesting
// process. A search is repeated if new conflicting locks appear while /proc is being read.
const maxLookups = 3

// ownLockBytes is the client memory charged for remembering that one lock belongs to a process. It
// is charged per entry in a table.ProcessIndex, and per entry in any table.OwnLocks list that is
// longer than fewConflicts.
const ownLockBytes = 128

// ownLockHost is what ownLockFinder needs from the Host.
type ownLockHost interface {
	unlock()
	collectTableOutput()
	withdrawRequest(l *Lock, w *waiter, err error)
	scheduleSharedOvertake(l *Lock)
}

// ownLockFinder finds the locks and requests that belong to a requesting process, and tells the
// table about them. Its methods need core.mu.
type ownLockFinder struct {
	*core
	host         ownLockHost
	table        *table.Table
	processLocks *processLocks

	waiting waitingLocks

	// Each user may run one short and one long search at a time. A short search gives up if there
	// are many locks to examine, whereas a long one examines them all.
	shortTurns, longTurns pace.Turns
}

// addWait makes l's waiting request known to searches, until dropWait is called.
func (f *ownLockFinder) addWait(l *Lock) { f.waiting.add(l) }

func (f *ownLockFinder) dropWait(l *Lock) { f.waiting.drop(l) }

// waitCountOf returns the number of a process's waiting requests.
func (f *ownLockFinder) waitCountOf(process uint32) int { return f.waiting.byProcess[process].Len() }

// ownLockSearch is ownLockFinder's part of a waiter.
type ownLockSearch struct {
	process            uint32        // the request's key in waitingLocks
	owner              uint32        // the process found by the last search; 0 if unknown
	stop               chan struct{} // closed when the request finishes; nil if no search runs
	needsAnotherSearch bool          // the search goroutine must search again
	needsLongSearch    bool          // a short search was not enough
	isDetached         bool          // see searchAsDetachedHeir
	hasSample          bool          // the last search may have returned only a sample
	charge             memory.Charge // memory charged for a long list of own locks
}

// conflictingLock is a lock that may block a request. It includes the lock's descriptor, which is
// used to find out which process holds the lock.
type conflictingLock struct {
	lock *table.Lock
	desc process.Descriptor
}

// collectOwnLocks returns the locks that conflict with l's request but belong to the requesting
// process. It gives up and returns false if one step of the search involves more than maxRivals
// locks or open files.
//
// A long result is charged to the user. If that exceeds the memory limit, l's request fails.
//
// The caller must hold the mutex. While collectOwnLocks reads /proc, it releases the mutex and lets
// the mount keep reading requests (see Call.Park).
func (f *ownLockFinder) collectOwnLocks(c *Call, l *Lock, mode queue.Mode, maxRivals int) (own table.OwnLocks, isComplete bool) {
	w := l.wait
	pid := cmp.Or(w.search.owner, l.tgid, l.entry.PID) // an asynchronous request's thread may have exited
	if c != nil && c.PID != 0 {
		pid = c.PID
	}

	w.search.hasSample = false
	limits := inspectLimits{files: maxRivals, crowdSize: fewConflicts + 1, freeScanSize: CrowdSize, uid: l.entry.UID}
	seen := make(map[*table.Lock]bool)
	isDetached := w.search.isDetached
	// A try-lock is never reported, so check here whether its process is a detached heir.
	mayBeDetached := !isDetached && w.flags&queue.NoQueue != 0 && f.table.PotentialConflictCount(&l.entry, mode) >= reportCrowdSize
	rivals := f.findNewConflicts(l, mode, nil, seen)

	for i := range maxLookups {
		f.host.unlock()
		c.ParkOnce()
		owner := f.processes().Owner(pid, w.file(l))
		if mayBeDetached {
			owner.AddFormerParents()
		}
		if i == 0 && mayBeDetached {
			isDetached = f.processLocks.inspectRequester(owner, inspectLimits{files: maxRivals, crowdSize: reportCrowdSize, uid: limits.uid}).isFullScanCharged
		}
		if isDetached {
			owner.CompareWithAll()
			limits.freeScanSize = math.MaxInt // the full scan has already been charged
		}
		for _, r := range rivals {
			if owner.Has(r.desc) {
				own.Locks = append(own.Locks, r.lock)
			}
		}
		by := f.processLocks.inspectRequester(owner, limits)

		f.mu.Lock()
		if l.wait != w {
			break // finished or withdrawn meanwhile
		}
		w.search.owner = by.process
		w.search.isDetached = w.search.isDetached || isDetached
		hasManyRivals := f.table.PotentialConflictCount(&l.entry, mode) > fewConflicts
		if hasManyRivals && (l.entry.Task == 0 || l.tgid == by.process) {
			by.processIndex = f.processLocks.updateProcessIndex(by.process, l.entry.UID)
			own.Index = cmp.Or(by.processIndex, own.Index)
			w.search.hasSample = true
		}
		if l.wait != w {
			break // updateProcessIndex also releases the mutex
		}

		if !hasManyRivals && by.hasMoreFiles && len(f.waiting.byFile) <= maxRivals {
			// With few conflicts, the files are needed only to find waiting requests, so use the
			// files that have waiters instead.
			by.files = slices.Collect(maps.Keys(f.waiting.byFile))
			by.hasMoreFiles = false
		}
		if by.hasMoreFiles || (hasManyRivals && f.processLocks.mayInheritMoreThan(by, maxRivals)) {
			return own, false
		}
		if rivals = f.findNewConflicts(l, mode, by, seen); len(rivals) == 0 {
			break
		}
		if len(rivals) > maxRivals {
			return own, false
		}
	}

	if l.wait == w && len(own.Locks) > fewConflicts {
		own.Locks = f.limitOwnLocks(l, own.Locks)
	}
	return own, true
}

// limitOwnLocks bounds the memory used by a long list of the requesting process's locks. If
// possible, it reduces the list to a representative sample (see table.Table.SampleOwnLocks). The
// user is charged for the resulting list, and l's request fails if that exceeds the user's limit.
func (f *ownLockFinder) limitOwnLocks(l *Lock, own []*table.Lock) []*table.Lock {
	w := l.wait
	if !f.View().HasChildren(l.entry.Ino) {
		own, w.search.hasSample = f.table.SampleOwnLocks(&l.entry, own), true
	}
	w.search.charge.UID = l.entry.UID
	if f.memory.TrySet(&w.search.charge, len(own)*ownLockBytes) != nil {
		f.host.withdrawRequest(l, w, memory.ErrLimit)
	}
	return own
}

// findNewConflicts returns the locks that conflict with l's request and might belong to the
// requesting process. It skips the locks that are already in the given set, and adds the returned
// ones to that set.
func (f *ownLockFinder) findNewConflicts(l *Lock, mode queue.Mode, by *requester, seen map[*table.Lock]bool) (rivals []conflictingLock) {
	for _, t := range f.findPotentialConflicts(l, mode, by) {
		if !seen[t] && f.mayBeOwn(l, mode, t.User.(*Lock)) {
			seen[t] = true
			rivals = append(rivals, conflictingLock{lock: t, desc: descriptorOf(t)})
		}
	}
	return rivals
}

// mayBeOwn reports whether it matters who owns a conflicting lock. The result is false if that lock
// would block l's request even within one process.
func (f *ownLockFinder) mayBeOwn(l *Lock, mode queue.Mode, rival *Lock) bool {
	if waitsForSameResource(&l.entry, &rival.entry) || rival.hasOutlivedDescriptor() {
		return false
	}
	return !f.table.AreConflictingTasks(&l.entry, mode, &rival.entry) && !f.wouldEndPause(l, mode, rival)
}

// wouldEndPause reports whether l is a reader's key, and rival is a paused key of another task. The
// table records an owner for both requests, so l's grant would let rival pass its pause.
func (f *ownLockFinder) wouldEndPause(l *Lock, mode queue.Mode, rival *Lock) bool {
	if rival.wait == nil || !rival.wait.isKeyPaused || mode.Intent() != queue.CR {
		return false
	}
	isOtherTask := l.entry.Task != 0 && l.entry.Task != rival.entry.Task
	return isOtherTask && !f.View().HasChildren(l.entry.Ino)
}

// waitsForSameResource reports whether rival is a new request that is queued on the resource that l
// wants. Unlike other conflicts, this one is the same whether or not both come from one process:
// the requests are served in order. The host can therefore skip looking up the owners of what may
// be thousands of requests.
func waitsForSameResource(l, rival *table.Lock) bool {
	return rival.Ino == l.Ino && rival.WaitsAt() == l.Ino && !rival.IsHeld()
}

// isAbove reports whether dir is a proper ancestor of ino.
func isAbove(v *state.View, dir, ino uint64) bool {
	for n := v.Node(ino); n != nil; n = v.Node(n.Parent) {
		if n.Parent == dir {
			return true
		}
	}
	return false
}

// descriptorOf returns the process.Descriptor that identifies a lock's open file.
func descriptorOf(t *table.Lock) process.Descriptor {
	l := t.User.(*Lock)
	d := process.Descriptor{Opener: t.PID, FallbackThread: l.Opener, File: l.File, Opened: l.Opened}
	if l.tgid != 0 {
		d.Opener = l.tgid // prefer the process, because the thread may have exited
	}
	return d
}

// fewConflicts is the threshold for finding a process's own locks by brute force. Up to this many
// conflicting locks, the host checks the owner of each one. With more, it first inspects the
// process to narrow down the candidates.
const fewConflicts = 64

// findPotentialConflicts returns the locks that conflict with l's request and might belong to the
// requesting process. The last argument describes that process, or is nil if the process has not
// been inspected yet. If there are many conflicts, the search goes through either the process's
// locks or the resource's, whichever are fewer.
func (f *ownLockFinder) findPotentialConflicts(l *Lock, mode queue.Mode, by *requester) []*table.Lock {
	f.mu.AssertHeld()
	count := f.table.PotentialConflictCount(&l.entry, mode)
	if by == nil {
		if count > fewConflicts {
			return nil
		}
		return f.table.PotentialConflicts(&l.entry, mode, noLocks)
	}

	waiting := f.waiting.waitersOfProcess(f.View(), l, by.files, by.process)
	passing, passingCount := f.findWaitersWithIntents(l, by.process)
	var rivals []*table.Lock
	if count <= max(fewConflicts, passingCount+f.processLocks.unindexedLocks(by).Len()) {
		rivals = f.table.PotentialConflicts(&l.entry, mode, waiting)
	} else {
		rivals = f.table.PotentialConflictsAmong(&l.entry, mode, waiting, f.processLocks.findCandidates(by, passing))
	}
	if by.processIndex == nil {
		return rivals
	}
	return f.table.OmitIndexed(by.processIndex, &l.entry, mode, l.wait.flags, rivals)
}

// findWaitersWithIntents returns a process's waiting requests that may hold intents on the
// directories above l's resource. It also returns an estimate of their number. For a resource
// without children, the result is only a sample of at most fewConflicts requests.
func (f *ownLockFinder) findWaitersWithIntents(l *Lock, process uint32) (_ iter.Seq[*Lock], count int) {
	all := f.waiting.byProcess[process]
	switch count = all.Len(); {
	case count == f.waiting.byTarget[waitTarget{process, l.entry.Ino}].Len():
		count = 0
	case !f.View().HasChildren(l.entry.Ino):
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

// noLocks is an empty iterator.
func noLocks(func(*table.Lock) bool) {}
