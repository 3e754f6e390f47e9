// This file rate-limits full scans of crowded files. A process that has detached from its parents,
// as a daemon does, may have inherited any lock on the file, and only comparing its descriptors
// with each lock can tell. If every process in the crowd did that, the work would be quadratic, so
// each user has a rate limit on comparisons.

package lockd

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/lockfs/lockfs/lockd/process"
)

// These constants set a per-user rate limit on comparisons. A comparison tests whether a process
// has a lock's descriptor open, and takes about 25 µs.
const (
	comparisonBurst      = 16384
	comparisonsPerSecond = 1024
)

// chargeForFullScan reports whether to check every lock in the crowds on a process's open files. If
// so, it charges the cost of that scan to the user's rate limit.
//
// Only a detached heir needs the scan, to find the locks that it has inherited. The result is false
// if the process does not appear to be one (see largestUnexplainedCrowd), or if the user is over
// the limit.
//
// For a possible heir, files with fewer than limits.freeScanSize locks are scanned free of charge.
// chargeForFullScan raises by.crowdSize so that they do not count as crowds.
func (pl *processLocks) chargeForFullScan(by *requester, lineage []uint32, limits inspectLimits) bool {
	pl.mu.AssertNotHeld()
	pl.mu.Lock()
	defer pl.mu.Unlock()

	largest := pl.largestUnexplainedCrowd(by, lineage)
	if largest > 0 {
		by.crowdSize = max(by.crowdSize, limits.freeScanSize)
	}
	if largest < by.crowdSize {
		return false
	}

	cost := 0
	for _, file := range by.files {
		if pl.isCrowdFor(by, file) {
			cost += pl.lockCountOn(file)
		}
	}
	if !pl.comparisonLimiter(limits.uid).AllowN(time.Now(), cost) {
		by.comparisonDeficit = cost
	}
	return by.comparisonDeficit == 0
}

// largestUnexplainedCrowd returns the size of the largest crowd from which a process may have
// inherited a lock as a detached heir. It returns 0 if there is none.
//
// Each lock that the process or an ancestor holds on a file explains one of the process's
// descriptors for that file. Any descriptor left over may carry some other process's lock.
func (pl *processLocks) largestUnexplainedCrowd(by *requester, lineage []uint32) (largest int) {
	unexplained := make(map[process.File]int)
	for i, file := range by.files {
		if pl.isCrowdFor(by, file) {
			unexplained[file] = min(by.descriptors[i], fewConflicts)
		}
	}

	left := fewConflicts // bound the search: the lineage may have a million other locks
	for l := range pl.reportedLocksOf(lineage) {
		switch unexplained[l.File] {
		case 0:
			left--
		case 1:
			delete(unexplained, l.File)
		default:
			unexplained[l.File]--
		}
		if left == 0 || len(unexplained) == 0 {
			break
		}
	}

	for file := range unexplained {
		largest = max(largest, pl.lockCountOn(file))
	}
	return largest
}

// isCrowdFor reports whether the file has at least by.crowdSize locks. It also checks the device,
// because a file on another file system may have the same inode number.
func (pl *processLocks) isCrowdFor(by *requester, file process.File) bool {
	return pl.devices[file.Dev] && pl.lockCountOn(file) >= by.crowdSize
}

// reserveComparisons reports whether a waiting request can retry a rate-limited search for
// inherited locks. If so, it adds the cost of the search to the promised map. That map tracks, by
// UID, how much of each user's rate limit is already reserved for retries.
func (pl *processLocks) reserveComparisons(t *waitReport, promised map[uint32]int) bool {
	pl.mu.AssertHeld()
	if t.comparisonDeficit == 0 {
		return false
	}
	uid := t.uid()
	if pl.comparisonLimiter(uid).Tokens() < float64(promised[uid]+t.comparisonDeficit) {
		return false
	}
	promised[uid] += t.comparisonDeficit
	return true
}

func (pl *processLocks) comparisonLimiter(uid uint32) *rate.Limiter {
	return getOrCompute(pl.comparisonLimiters, uid, func() *rate.Limiter { return rate.NewLimiter(comparisonsPerSecond, comparisonBurst) })
}
