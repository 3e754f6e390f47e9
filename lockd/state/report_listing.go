package state

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
)

// HeldReports yields at most limit of the reported locks on a resource, without visiting its waits.
func (v *View) HeldReports(ino uint64, limit int) iter.Seq[*Report] {
	return func(yield func(*Report) bool) {
		count := 0
		v.reports.ScanLocks(ino, func(r *Report) bool {
			count++
			return count <= limit && yield(r)
		})
	}
}

// OwnConflicts yields the locks that [View.Blockers] omits because they belong to the waiting
// process itself. Those on w's own resource block it. Whether those on other resources do is known
// only to w's host.
func (v *View) OwnConflicts(w *Report) iter.Seq[*Report] {
	return func(yield func(*Report) bool) {
		n := v.Node(w.WaitsAt)
		if w.Kind == ReportRange || w.neededMode() <= queue.NL || n == nil {
			return
		}
		reports := v.HeldReports(w.WaitsAt, maxOwnReports)
		if n.Dir && !queue.Compatible(w.neededMode(), queue.CW) {
			reports = v.reportsAtAndBelow(w)
		}

		for r := range reports {
			mode := r.Mode
			if r.Ino != w.WaitsAt {
				mode = mode.Intent()
			}
			isConflicting := !r.IsWait() && mode != queue.None && !queue.Compatible(mode, w.neededMode())
			// A conversion lists its own lock first, once that has been reported.
			mayBeConverted := w.Kind == ReportConversion && (len(w.HeldLocks) == 0 || w.HeldLocks[0] == r.ReportKey)
			if isConflicting && isOwnLock(w, r) && !mayBeConverted && !yield(r) {
				return
			}
		}
	}
}
