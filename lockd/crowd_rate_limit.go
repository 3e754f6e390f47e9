// A process that has left its parents, as a daemon does, may have inherited any lock of a crowd.
// Only a comparison with each of them tells. If every process of the crowd did that, the work would
// grow with the square of their number, so each user has an allowance of such comparisons.

package lockd

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/lockfs/lockfs/lockd/process"
)

// The allowance of one user. A comparison takes some 25 µs.
const (
	comparisonBurst      = 16384
	comparisonsPerSecond = 1024
)

// chargeForFullScan reports whether a process is to be compared with all locks of its crowded
// files, and takes that from the allowance of its user. It raises by.crowdSize if the process needs
// the comparisons that are free.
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

// largestUnexplainedCrowd looks for crowded files of which a process has more descriptors than its
// lineage has locks. It returns the most locks that one of them has, or 0.
func (rp *reporter) largestUnexplainedCrowd(by *requester, lineage []uint32) (largest int) {
	unexplained := make(map[process.File]int)
	for i, file := range by.files {
		if rp.isCrowdFor(by, file) {
			unexplained[file] = min(by.descriptors[i], fewConflicts)
		}
	}
	left := fewConflicts // the lineage may have a million other locks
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

// isCrowdFor reports whether a file of a process is crowded. A file of another file system may have
// the number of a crowded one.
func (rp *reporter) isCrowdFor(by *requester, file process.File) bool {
	return rp.devices[file.Dev] && rp.lockCountOn(file) >= by.crowdSize
}

// reserveComparisons reports whether the report of a wait lacks comparisons for which its user can
// pay by now. promised has, by user, what other waits are about to take.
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
