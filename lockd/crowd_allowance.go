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
	comparisonsAtOnce    = 16384
	comparisonsPerSecond = 1024
)

// payForWholeCrowds reports whether a process is to be compared with all locks of its crowded
// files, and takes that from the allowance of its user. There is no need if its lineage has a lock
// on each of them. The caller does not hold the mutex.
func (rp *reporter) payForWholeCrowds(by *requester, lineage []uint32, uid uint32) bool {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	cost, unexplained := 0, make(map[process.File]bool)
	for _, file := range by.files {
		if count := rp.lockCountOn(file); count >= by.crowdSize && rp.devices[file.Dev] {
			cost += count
			unexplained[file] = true
		}
	}
	if cost == 0 {
		return false // a file of another file system has the number of a crowded one
	}
	left := fewRivals // the lineage may have a million locks
	for l := range rp.reportedBy(lineage) {
		if delete(unexplained, l.File); len(unexplained) == 0 {
			return false
		}
		if left--; left == 0 {
			break
		}
	}
	if !rp.allowanceOf(uid).AllowN(time.Now(), cost) {
		by.unpaid = cost
	}
	return by.unpaid == 0
}

// promiseAllowance reports whether the report of a wait lacks comparisons for which its user can
// pay by now. promised has, by user, what other waits are about to take. The caller holds the
// mutex.
func (rp *reporter) promiseAllowance(t *waitReport, promised map[uint32]int) bool {
	if t.unpaid == 0 {
		return false
	}
	uid := t.uid()
	if rp.allowanceOf(uid).Tokens() < float64(promised[uid]+t.unpaid) {
		return false
	}
	promised[uid] += t.unpaid
	return true
}

func (rp *reporter) allowanceOf(uid uint32) *rate.Limiter {
	return getOrCompute(rp.allowances, uid, func() *rate.Limiter { return rate.NewLimiter(comparisonsPerSecond, comparisonsAtOnce) })
}
