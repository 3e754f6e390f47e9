// Frozen: the results and step counts of the code in this file are part of the format level, and
// must not change. See "Caveats" in doc.go.

package state

import "github.com/lockfs/lockfs/lockd/queue"

// This file contains the part of deadlock detection that follows intents on a directory.

// visitLocksBelow follows the dependencies of w, a wait for a directory, on conflicting intents.
// Each intent comes from a lock or a waiting request below the directory. The method visits the
// waits of the processes that hold those intents.
//
// It scans waits rather than locks, because there are fewer waits. Nothing is missed, because a
// lock can be part of a cycle only if its process is waiting.
func (f *cycleFinder) visitLocksBelow(w *Report) {
	p := resourceMode{w.WaitsAt, w.neededMode()}
	n := f.state.cur.Node(p.ino)
	if f.searchedBelow[p] || n == nil || !n.Dir || (queue.Compatible(queue.CR, p.mode) && queue.Compatible(queue.CW, p.mode)) {
		return
	}

	all := true
	visit := func(to *Report) bool {
		f.stepsLeft--
		if to.hasBlockingIntent(&f.state.cur, p) {
			if (w.Tgid != 0 && isSameProcess(w, to)) || f.rejected[waitEdge{w.ReportKey, to.ReportKey}] || !f.keepsIntent(w, to, p.ino) {
				all = false
			} else {
				f.visitWait(w, to, CycleLink{Cause: CauseWait, Blocker: to.ReportKey})
			}
		}
		all = !f.visitByLocksBelow(w, to, p) && all
		return f.canContinue()
	}

	if f.state.cur.BoundsEntryWork() {
		f.state.reportIndex.allWaits.Ascend(func(to *Report) bool { return f.canContinue() && visit(to) })
	} else {
		f.state.reportIndex.waits.Ascend(visit)
		for ino := range f.state.cur.RangeFiles() {
			f.eachRangeWait(ino, visit)
		}
	}
	f.searchedBelow[p] = all
}

// visitByLocksBelow checks whether w, a wait for a directory, depends on another wait through a
// lock below that directory. If so, it visits the other wait. The lock must have an intent that
// blocks w, and the other wait must keep the lock from being released. Locks of w's own process are
// skipped, and the result reports whether there were any.
//
// A process can have thousands of waits and locks, so two shortcuts apply if [View.BoundsEntryWork]
// is true:
//
//   - Only the first blocking lock that the other process acquired is checked, unless a host has
//     declined to confirm that dependency.
//   - Locks that w's process inherited are set aside in f.skippedLocks, and do not affect the
//     result. A true result makes the caller scan all waits again, which would be too slow to do
//     for every heir.
func (f *cycleFinder) visitByLocksBelow(w, to *Report, p resourceMode) (hasSkipped bool) {
	v := &f.state.cur
	visit := func(h *Report) bool {
		switch f.stepsLeft--; {
		case !h.blocksByIntent(v, p):
		case !f.ownsLock(w, h):
			f.visitWait(w, to, CycleLink{Cause: CauseLock, Blocker: h.ReportKey})
		case !v.BoundsEntryWork() || isSameProcess(w, h):
			hasSkipped = true
		case !f.skippedBelow[lockAt{h, p}]:
			f.skippedBelow[lockAt{h, p}] = true
			f.skippedLocks[p] = append(f.skippedLocks[p], h)
		}
		return f.canContinue() && (!v.BoundsEntryWork() || !f.seen[to])
	}

	if !v.BoundsEntryWork() {
		f.state.reportIndex.eachDelayedLock(v, to, visit)
		return hasSkipped
	}

	if f.seen[to] {
		return false
	}
	switch first := f.firstBlockingLock(to, p); {
	case to.Flags&queue.NoDlckWt != 0, first != nil && !visit(first):
	case first == nil || isSameProcess(w, to):
		eachListedLock(v, to, visit)
	default:
		f.state.reportIndex.eachDelayedLock(v, to, visit)
	}
	return hasSkipped
}

// lockAt identifies a lock whose intent blocks requests for one mode on one directory. The cycle
// search uses it as a map key, to avoid adding a lock to skippedLocks twice.
type lockAt struct {
	lock *Report
	resourceMode
}

// processAt is a cache key for the question: does this process hold a lock that blocks this mode on
// this directory? See firstBlockingLock.
type processAt struct {
	hostProcess
	resourceMode
}

// firstBlockingLock returns a lock whose intent blocks requests for p.mode on the directory p.ino,
// or nil. It searches only the locks that one waiting process has acquired, and stops at the first
// match. The result is cached.
func (f *cycleFinder) firstBlockingLock(of *Report, p resourceMode) *Report {
	key := processAt{hostProcess{of.Session, of.Tgid}, p}
	first, isKnown := f.firstLocks[key]
	if isKnown {
		return first
	}

	looks := 0
	f.state.reportIndex.eachAcquiredLock(of, func(h *Report) bool {
		looks++
		if h.blocksByIntent(&f.state.cur, p) {
			first = h
		}
		return first == nil && looks < f.stepsLeft
	})

	f.stepsLeft -= looks
	if looks > 1 {
		f.firstLocks[key] = first
	}
	return first
}

// blocksByIntent reports whether the lock that r describes blocks a request for p.mode on the
// directory p.ino. It does if the lock is below the directory and places a conflicting intent
// there.
func (r *Report) blocksByIntent(v *View, p resourceMode) bool {
	intent := r.Mode.Intent()
	return r.Ino != p.ino && intent != queue.None && r.Flags&queue.NoDlckBlk == 0 && !queue.Compatible(intent, p.mode) && v.isWithin(r.Ino, p.ino)
}

// keepsIntent reports whether a request that is waiting below dir keeps its intent on dir, even
// though w is waiting for dir. The request keeps the intent if it is on the same host as w, or if
// its process holds a lock on or below dir. Any other request releases the intent to let w go
// first; see table/retreat.go.
func (f *cycleFinder) keepsIntent(w, to *Report, dir uint64) bool {
	keeps := to.Session == w.Session
	if !keeps {
		f.state.reportIndex.eachDelayedLock(&f.state.cur, to, func(h *Report) bool {
			f.stepsLeft--
			keeps = f.ownsLock(to, h) && h.Mode >= queue.CR && f.state.cur.isWithin(h.Ino, dir)
			return !keeps && !f.mustStop()
		})
	}
	return keeps
}
