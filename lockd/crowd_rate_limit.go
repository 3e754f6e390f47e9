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

// chargeForFullScan decides whether to run a full scan, which compares a process's descriptors with
// every lock in a crowd on one of its open files. It returns true if the scan is needed and the
// user's rate limit allows it, and then deducts the scan's cost from that limit.
//
// The scan finds locks that the process has inherited from a process other than its ancestors. It
// is needed only if the process has more descriptors for a file than its own and its ancestors'
// locks account for, because the extra descriptors may carry such locks.
//
// Small scans are free. If a scan is needed, chargeForFullScan raises the threshold for a crowd
// (by.crowdSize) to limits.freeScanSize, so that files with fewer locks are scanned without a
// charge.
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

// largestUnexplainedCrowd finds the files with a crowd of locks on which a process may be a
// detached heir. It returns the largest lock count among those files, or 0. A file qualifies if the
// process has more descriptors for it than the locks of the process and its ancestors account for.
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

// isCrowdFor reports whether the given file, which the requester has open, has at least
// by.crowdSize locks. Locks are counted by inode number, which a file on another file system may
// share, so isCrowdFor also checks the device.
func (rp *reporter) isCrowdFor(by *requester, file process.File) bool {
	return rp.devices[file.Dev] && rp.lockCountOn(file) >= by.crowdSize
}

// reserveComparisons reports whether a waiting request can retry its search for inherited locks,
// which its user's rate limit refused earlier. If so, it reserves the cost of that search in the
// given map. The map records, by UID, how much of each user's allowance is already reserved for
// other requests.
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
