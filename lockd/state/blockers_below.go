package state

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
)

// This file finds the locks below a directory that block a request for that directory.

// maxScannedBelow limits the search for locks below a directory that block a request. The search
// must be cheap, because a listing runs one for every waiting request. If the cluster has no more
// locks than this, the search checks them all. Otherwise it walks the directory's subtree, and
// gives up after visiting this many locks and directory entries.
const maxScannedBelow = 1024

// BlockingOrphanLocks yields the orphan locks on or below a resource that would block a request to
// lock that resource in the given mode. It may miss some; see maxScannedBelow.
func (v *View) BlockingOrphanLocks(ino uint64, mode queue.Mode) iter.Seq[*PersistentLock] {
	return func(yield func(*PersistentLock) bool) {
		if queue.Compatible(v.HostLock(ino, OrphanHolder), mode) {
			return
		}

		visit := func(p *PersistentLock) bool {
			isBlocker := p.IsOrphan() && !queue.Compatible(p.ModeAt(ino), mode) && v.isWithin(p.Ino, ino)
			return !isBlocker || yield(p)
		}
		if v.HasChildren(ino) && v.persistent.Len() <= maxScannedBelow {
			scanLocks := v.AllPersistentLocks()
			scanLocks(visit)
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

// reportsAtAndBelow yields the reports for the directory where the given wait is queued, and for
// the nodes below that directory. It may miss some; see maxScannedBelow.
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
			scanReports := v.locksAndOwnWaits(wait)
			scanReports(yield)
		}
	}
}

// boundedWalk walks the tree below a directory, looking for nodes whose locks may block a request
// for that directory. It gives up after visiting maxScannedBelow locks and names.
type boundedWalk struct {
	view     *View
	mayBlock func(ino uint64) bool // false skips the node and its subtree
	visit    func(ino uint64)      // must call countAndContinue after each lock
	scanned  int
}

// countAndContinue counts one visited lock or directory entry, and reports whether the walk should
// continue. The walk stops for good once the count exceeds maxScannedBelow, or once the caller
// passes false.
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
