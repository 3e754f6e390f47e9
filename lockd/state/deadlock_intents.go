// Frozen: the results and step counts of the code in this file are part of the format level, and
// must not change. See "Caveats" in doc.go.

package state

import "github.com/lockfs/lockfs/lockd/queue"

// This file contains the part of deadlock detection that follows intents on a directory.

// visitLocksBelow visits the waits of processes that hold conflicting intents on the directory
// where w is queued. Such an intent comes from a lock below the directory, or from a request queued
// below it. The method scans waits rather than locks, because there are fewer of them and the locks
// of a process that is not waiting cannot be part of a cycle.
func (f *cycleFinder) visitLocksBelow(w *Report) {
	p := resourceMode{w.WaitsAt, w.neededMode()}
	n := f.state.cur.Node(p.ino)
	if f.searchedBelow[p] || n == nil || !n.Dir || queue.Compatible(queue.CR, p.mode) && queue.Compatible(queue.CW, p.mode) {
		return
	}

	all := true
	visit := func(to *Report) bool {
		f.stepsLeft--
		if to.hasBlockingIntent(&f.state.cur, p) {
			if w.Tgid != 0 && isSameProcess(w, to) || f.rejected[waitEdge{w.ReportKey, to.ReportKey}] || !f.keepsIntent(w, to, p.ino) {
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

// visitByLocksBelow visits the second wait if it delays the release of a lock that blocks w through
// an intent on the directory p.ino. Locks of w's own process are skipped, and the result says
// whether there were any.
//
// A process may have thousands of waits and thousands of locks. With [View.BoundsEntryWork], the
// search therefore follows only the process's first blocking lock, unless a host has declined to
// confirm that dependency. Locks that w's process inherited are left to visitLocks, so that the
// search does not rescan all waits for each heir.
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

// lockAt is a map key that pairs a lock with a requested directory and mode.
type lockAt struct {
	lock *Report
	resourceMode
}

// processAt is a map key that pairs a process with a requested directory and mode.
type processAt struct {
	hostProcess
	resourceMode
}

// firstBlockingLock checks the locks acquired by the given wait's process, and returns the first
// one whose intent on the directory p.ino conflicts with p.mode, or nil. It caches the result.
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

// blocksByIntent reports whether the lock r is below the directory p.ino, and its intent conflicts
// with p.mode.
func (r *Report) blocksByIntent(v *View, p resourceMode) bool {
	intent := r.Mode.Intent()
	return r.Ino != p.ino && intent != queue.None && r.Flags&queue.NoDlckBlk == 0 && !queue.Compatible(intent, p.mode) && v.isWithin(r.Ino, p.ino)
}

// keepsIntent reports whether the second wait, which is queued below dir, keeps its intent on dir
// while w waits for dir. It always does if both waits are on the same host. Otherwise the second
// wait backs off and releases the intent (see table/retreat.go), unless its owner holds a lock on
// or below dir.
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
