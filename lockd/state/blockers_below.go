package state

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
)

// This file finds the locks below a directory that block a wait for it.

// maxScannedBelow bounds the locks and names that one search looks at, because a listing makes one
// for each waiting request. A search looks at all locks of the cluster if they are no more than
// that. Otherwise it follows the host locks down from the directory, and misses what lies beyond
// the bound.
const maxScannedBelow = 1024

// BlockingOrphanLocks yields orphan locks at a resource and below it that are in the way of a mode
// there. It may miss some: see maxLooksBelow.
func (v *View) BlockingOrphanLocks(ino uint64, mode queue.Mode) iter.Seq[*PersistentLock] {
	return func(yield func(*PersistentLock) bool) {
		if queue.Compatible(v.HostLock(ino, OrphanHolder), mode) {
			return
		}
		visit := func(p *PersistentLock) bool {
			return !p.IsOrphan() || queue.Compatible(p.ModeAt(ino), mode) || !v.isWithin(p.Ino, ino) || yield(p)
		}
		if v.HasChildren(ino) && v.persistent.Len() <= maxScannedBelow {
			v.AllPersistentLocks()(visit)
			return
		}
		w := boundedWalk{view: v}
		w.mayBlock = func(child uint64) bool { return !queue.Compatible(v.HostLock(child, OrphanHolder).Intent(), mode) }
		w.visit = func(node uint64) {
			for p := range v.OrphanLocks(node) {
				if !w.countAndContinue(visit(p)) {
					return
				}
			}
		}
		w.visit(ino)
		w.walkBelow(ino)
	}
}

// reportsAtAndBelow yields reports of the directory at which a wait is, and of the nodes below it.
// It may miss some: see maxLooksBelow.
func (v *View) reportsAtAndBelow(wait *Report) iter.Seq[*Report] {
	return func(yield func(*Report) bool) {
		if v.reports.Len() <= maxScannedBelow {
			v.reports.Scan(func(r *Report) bool { return !v.isWithin(r.Ino, wait.WaitsAt) || yield(r) })
			return
		}
		wantsMore := true
		w := boundedWalk{view: v}
		w.mayBlock = func(child uint64) bool {
			_, isLocked := v.locks.Get(child)
			return isLocked || v.reports.Next(ReportKey{Ino: child}) != nil
		}
		w.visit = func(node uint64) {
			v.reports.ScanResource(node, func(r *Report) bool {
				wantsMore = yield(r)
				return w.countAndContinue(wantsMore)
			})
		}
		w.walkBelow(wait.WaitsAt)
		if wantsMore {
			v.locksAndOwnWaits(wait)(yield)
		}
	}
}

// boundedWalk visits the nodes below a directory that may be in the way of a wait.
type boundedWalk struct {
	view     *View
	mayBlock func(ino uint64) bool // false: neither the node nor one below it is visited
	visit    func(ino uint64)      // calls goesOn after each lock
	scanned  int
}

// countAndContinue counts one look, and ends the walk unless more is wanted.
func (w *boundedWalk) countAndContinue(wantsMore bool) bool {
	w.scanned++
	if !wantsMore {
		w.scanned = maxScannedBelow + 1
	}
	return w.scanned <= maxScannedBelow
}

func (w *boundedWalk) walkBelow(dir uint64) {
	for name, child := range w.view.Entries(dir, "") {
		if !w.countAndContinue(true) {
			return
		}
		if name == child.Name && w.mayBlock(child.Ino) { // other names are hard links
			w.visit(child.Ino)
			w.walkBelow(child.Ino)
		}
	}
}
