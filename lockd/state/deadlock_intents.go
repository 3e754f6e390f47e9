// Frozen: the results and steps of this file belong to the format level. See "Caveats" in doc.go.

package state

import "github.com/lockfs/lockfs/lockd/queue"

// This file has the part of the search for cycles that follows the intents at a directory.

// visitLocksBelow visits waits whose processes have conflicting intents at a directory: by a lock
// below it, or by a wait below it that keeps the intents of the directories that it has passed. It
// scans the waits, because there are fewer waits than locks and the locks of processes without a
// wait do not matter.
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

// visitByLocksBelow visits a wait if it delays a lock whose intent blocks w at the directory of p.
// It reports whether it has left out such a lock as an own lock of w.
//
// A process may have thousands of waits and thousands of locks. With [View.BoundsEntryWork], one of
// its locks stands for the others, unless the dependency by that one does not count. And
// an inherited lock is left to visitLocks, so that its heirs do not each scan all waits.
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

// lockAt is a lock, with a directory and the mode requested there.
type lockAt struct {
	lock *Report
	resourceMode
}

// processAt is a process, with a directory and the mode requested there.
type processAt struct {
	hostProcess
	resourceMode
}

// firstBlockingLock returns the first lock of a wait's process that blocksByIntent, or nil. It
// remembers the result.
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

// blocksByIntent reports whether a lock is below the directory of p, and its intent conflicts with
// p.mode.
func (r *Report) blocksByIntent(v *View, p resourceMode) bool {
	intent := r.Mode.Intent()
	return r.Ino != p.ino && intent != queue.None && r.Flags&queue.NoDlckBlk == 0 && !queue.Compatible(intent, p.mode) && v.isWithin(r.Ino, p.ino)
}

// keepsIntent reports whether a wait below a directory keeps its intent there while another wait
// needs the directory. If the other wait belongs to another host, the request retreats and gives
// the intent back (table/retreat.go), unless its owner has a lock of the directory or below it.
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
