package state

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
)

// This file finds the locks below a directory that block a wait for it.

// maxLooksBelow bounds the locks and names that one search looks at, because a listing makes one
// for each waiting request. A search looks at all locks of the cluster if they are no more than
// that. Otherwise it follows the host locks down from the directory, and misses what lies beyond
// the bound.
const maxLooksBelow = 1024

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
		if v.HasChildren(ino) && v.persistent.Len() <= maxLooksBelow {
			v.AllPersistentLocks()(visit)
			return
		}
		w := boundedWalk{view: v}
		w.isInWay = func(child uint64) bool { return !queue.Compatible(v.HostLock(child, OrphanHolder).Intent(), mode) }
		w.visit = func(node uint64) {
			for p := range v.OrphanLocks(node) {
				if !w.goesOn(visit(p)) {
					return
				}
			}
		}
		w.visit(ino)
		w.below(ino)
	}
}

// reportsAtAndBelow yields reports of the directory at which a wait is, and of the nodes below it.
// It may miss some: see maxLooksBelow.
func (v *View) reportsAtAndBelow(wait *Report) iter.Seq[*Report] {
	return func(yield func(*Report) bool) {
		if v.reports.Len() <= maxLooksBelow {
			v.reports.Scan(func(r *Report) bool { return !v.isWithin(r.Ino, wait.WaitsAt) || yield(r) })
			return
		}
		wantsMore := true
		w := boundedWalk{view: v}
		w.isInWay = func(child uint64) bool {
			_, isLocked := v.locks.Get(child)
			return isLocked || v.reports.Next(ReportKey{Ino: child}) != nil
		}
		w.visit = func(node uint64) {
			v.reports.ScanResource(node, func(r *Report) bool {
				wantsMore = yield(r)
				return w.goesOn(wantsMore)
			})
		}
		w.below(wait.WaitsAt)
		if wantsMore {
			v.locksAndOwnWaits(wait)(yield)
		}
	}
}

// boundedWalk visits the nodes below a directory that may be in the way of a wait.
type boundedWalk struct {
	view    *View
	isInWay func(ino uint64) bool // false: neither the node nor one below it is visited
	visit   func(ino uint64)      // calls goesOn after each lock
	looks   int
}

// goesOn counts one look, and ends the walk unless more is wanted.
func (w *boundedWalk) goesOn(wantsMore bool) bool {
	w.looks++
	if !wantsMore {
		w.looks = maxLooksBelow + 1
	}
	return w.looks <= maxLooksBelow
}

func (w *boundedWalk) below(dir uint64) {
	for name, child := range w.view.Entries(dir, "") {
		if !w.goesOn(true) {
			return
		}
		if name == child.Name && w.isInWay(child.Ino) { // other names are hard links
			w.visit(child.Ino)
			w.below(child.Ino)
		}
	}
}
