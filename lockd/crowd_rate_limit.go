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

// These constants limit how often, for each user, the host may check whether a lock's descriptor is
// open in a process. Each such comparison takes about 25 µs.
const (
	comparisonBurst      = 16384
	comparisonsPerSecond = 1024
)

// chargeForFullScan decides whether to check every lock on a process's crowded files against its
// descriptors, in order to find the locks that it has inherited. Such a full scan is needed only if
// the process has more descriptors of a file than it and its ancestors have locks on that file.
// chargeForFullScan returns true if the scan is needed and the user's rate limit has paid for it.
//
// If a scan is needed, by.crowdSize is raised to limits.freeScanSize. Files with fewer locks then
// no longer count as crowded, and are scanned without a charge.
func (rp *reporter) chargeForFullScan(by *requester, lineage []uint32, limits inspectLimits) bool {
	rp.mu.AssertNotHeld()
	rp.mu.Lock()
	defer rp.mu.Unlock()

	largest := rp.largestUnexplainedCrowd(by, lineage)
	if largest > 0 {
		by.crowdSize = max(by.crowdSize, limits.freeScanSize)
	}
	if largest < by.crowdSize {
		return false
	}

	cost := 0
	for _, file := range by.files {
		if rp.isCrowdFor(by, file) {
			cost += rp.lockCountOn(file)
		}
	}
	if !rp.comparisonLimiter(limits.uid).AllowN(time.Now(), cost) {
		by.comparisonDeficit = cost
	}
	return by.comparisonDeficit == 0
}

// largestUnexplainedCrowd looks for crowded files on which a process may have inherited a lock from
// outside its ancestry. That is possible if it has more descriptors of a file than it and its
// ancestors have locks on that file. The result is the largest lock count among those files, or 0.
func (rp *reporter) largestUnexplainedCrowd(by *requester, lineage []uint32) (largest int) {
	unexplained := make(map[process.File]int)
	for i, file := range by.files {
		if rp.isCrowdFor(by, file) {
			unexplained[file] = min(by.descriptors[i], fewConflicts)
		}
	}

	left := fewConflicts // bound the search: the lineage may have a million other locks
	for l := range rp.reportedLocksOf(lineage) {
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
		largest = max(largest, rp.lockCountOn(file))
	}
	return largest
}

// isCrowdFor reports whether one of the requester's open files is crowded. It checks the device
// too, because a file on another file system may have the same inode number.
func (rp *reporter) isCrowdFor(by *requester, file process.File) bool {
	return rp.devices[file.Dev] && rp.lockCountOn(file) >= by.crowdSize
}

// reserveComparisons is for a waiting request whose search for inherited locks in a crowd was
// denied by its user's rate limit. It reports whether the limit would now allow that search. If so,
// it adds the search's cost to the promised map, which records how much of each user's allowance is
// already reserved for other requests.
func (rp *reporter) reserveComparisons(t *waitReport, promised map[uint32]int) bool {
	rp.mu.AssertHeld()
	if t.comparisonDeficit == 0 {
		return false
	}
	uid := t.uid()
	if rp.comparisonLimiter(uid).Tokens() < float64(promised[uid]+t.comparisonDeficit) {
		return false
	}
	promised[uid] += t.comparisonDeficit
	return true
}

func (rp *reporter) comparisonLimiter(uid uint32) *rate.Limiter {
	return getOrCompute(rp.comparisonLimiters, uid, func() *rate.Limiter { return rate.NewLimiter(comparisonsPerSecond, comparisonBurst) })
}
