package state

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
)

// This file answers a host's questions about the holders that a wait depends on. No command depends
// on the answers, so they are not part of any format level.

// maxScannedHolders limits how many locks, files and byte ranges one question may examine.
const maxScannedHolders = 1024

// ConflictingLocks yields the reported locks on a resource that are incompatible with a mode. In a
// crowd, it can miss some.
func (v *View) ConflictingLocks(ino uint64, mode queue.Mode) iter.Seq[*Report] {
	return func(yield func(*Report) bool) {
		scanned := 0
		v.reports.ScanLocks(ino, func(r *Report) bool {
			// A report can outlast the release of its host lock.
			isInTheWay := !queue.Compatible(r.Mode, mode) && v.HostLock(ino, r.Session).Covers(r.Mode)
			if isInTheWay && !yield(r) {
				return false
			}
			scanned++
			return scanned < maxScannedHolders
		})
	}
}

// MayHoldAwaitedRange reports whether the process of the wait w holds a byte range in a file where
// somebody is waiting for one. The result is also true if there are too many ranges to tell.
func (v *View) MayHoldAwaitedRange(w *Report) bool {
	if v.rangeWaits == 0 {
		return false
	}
	scanned := 0
	for ino := range v.RangeFiles() {
		scanned++
		if scanned > maxScannedHolders {
			return true
		}
		file, _ := v.ranges.Get(ino)
		if file.Waits.Len() == 0 {
			continue
		}
		for r := range v.Ranges(ino) {
			scanned++
			isOwn := r.Session == w.Session && r.PID == w.Tgid
			if isOwn || scanned > maxScannedHolders {
				return true
			}
		}
	}
	return false
}
