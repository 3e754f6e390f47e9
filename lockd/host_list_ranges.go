// This file adds byte-range locks to listings.

package lockd

import (
	"strconv"
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// ByteRange is the range that a byte-range lock covers.
type ByteRange struct {
	Start, End uint64 // inclusive; an End of state.MaxOffset means end of file
}

// String formats the range as "0-99", or as "100-" if it extends to the end of the file.
func (r ByteRange) String() string {
	s := strconv.FormatUint(r.Start, 10) + "-"
	if r.End < state.MaxOffset {
		s += strconv.FormatUint(r.End, 10)
	}
	return s
}

// rangeInfos lists a file's byte-range locks on all hosts: held ranges by start offset, then
// waiting requests in queue order. They come directly from the state, so there is no reporting
// delay. Byte ranges have no tokens.
func (h *Host) rangeInfos(ino uint64) (infos []LockInfo) {
	v, own := h.View(), h.Session()
	for r := range v.Ranges(ino) {
		info := rangeInfo(v, ino, r, own)
		info.Mode = rangeMode(r)
		info.isCurrent = func() bool { return h.View().HasRange(ino, r) }
		infos = append(infos, info)
	}

	reports := sync.OnceValue(func() map[rangeWaitKey]*state.Report { return rangeReports(v, ino) })
	waits := 0
	for w := range v.RangeWaits(ino) {
		waits++
		info := rangeInfo(v, ino, w.Range, own)
		info.Wanted, info.Place = rangeMode(w.Range), waits
		info.isCurrent = func() bool { return h.View().HasRangeWait(ino, &w) }
		info.findBlockers = func() (blockedBy, inherits []notice.ProcessIdentity) {
			if r := reports()[rangeWaitKey{w.Session, w.ID}]; r != nil {
				inherits = listProcesses(InheritedLocks(v, r))
			}
			return listProcesses(conflictingRanges(v, ino, w)), inherits
		}
		infos = append(infos, info)
	}
	return infos
}

func rangeInfo(v *state.View, ino uint64, r state.Range, own uint64) LockInfo {
	return LockInfo{
		Ino: ino, Host: v.HostOf(r.Session), IsLocal: r.Session == own, PID: r.PID, Tgid: r.PID, PseudoPID: pseudoPIDOfRange(r), UID: r.UID,
		Comm: r.Comm, Since: time.Unix(0, r.Since), Range: &ByteRange{Start: r.Start, End: r.End}, rangeOwner: r.Owner,
	}
}

// pseudoPIDOfRange returns a pseudo-PID for the owner of r if it is in another PID namespace, and 0
// otherwise. The value is derived from the kernel's lock owner ID, so it is the same for all of a
// process's ranges.
func pseudoPIDOfRange(r state.Range) uint64 {
	if r.PID != 0 {
		return 0
	}
	return uint64(uint32(r.Owner ^ r.Owner>>32))
}

// rangeMode returns the lock mode equivalent to a byte-range lock: EX for writing, PR for reading.
func rangeMode(r state.Range) queue.Mode {
	if r.Write {
		return queue.EX
	}
	return queue.PR
}

// rangeWaitKey identifies a waiting byte-range request across the cluster.
type rangeWaitKey struct{ session, id uint64 }

// rangeReports returns the reports of a file's waiting byte-range requests.
func rangeReports(v *state.View, ino uint64) map[rangeWaitKey]*state.Report {
	reports := make(map[rangeWaitKey]*state.Report)
	for r := range v.Reports(ino) {
		if r.Kind == state.ReportRange {
			reports[rangeWaitKey{r.Session, r.RangeID}] = r
		}
	}
	return reports
}
