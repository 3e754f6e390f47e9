// Reports: what a host tells the cluster of its processes' locks and waits, for listings and for
// the search for deadlocks.
//
//	granted ──► unreported ──┬─ released within 50 ms: there is no report
//	                         └─ 50 ms ──► reported ── released ──► the report is withdrawn
//
// A lock that is released soon costs no more than its place in a list, which is linked through the
// locks, so that granting a cached lock allocates nothing.

package lockd

import (
	"math"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

const (
	reportAfter = 50 * time.Millisecond // age at which a lock or wait is reported
	// age at which a lock is reported together with an older one, to have fewer and larger entries
	reportTogetherAfter = 10 * time.Millisecond
	// how often reported waits are checked for another place in their queue
	recheckTick = 100 * time.Millisecond
	// with more reported waits the pause is longer in proportion, so that the checks cost no more
	fewRechecks = 1000
)

// Limits of one entry of reports, and of its parts.
const (
	maxLockReports   = 256
	maxWaitReports   = 64
	maxOutdatedWaits = 56 // of these; the rest is room for new waits
	// no more are sent until these are applied, since a process with a hundred thousand locks may
	// end
	maxWithdrawals = 1024
	// the same for new reports; a wait costs the locks that it may name
	maxReportCost  = 256 * fewDelayedLocks
	lockReportCost = fewDelayedLocks / 4
	maxCommLength  = 64
)

// reporter sends the reports of this host.
type reporter struct {
	*core
	session  *session
	ticker   *ticker
	proposer *proposer
	mounts   *mounts
	table    *table.Table

	wake               chan struct{}               // wakes run; holds one token
	exitedProcessLocks map[*Lock]exitedProcessLock // see reportHeirs, which alone uses it

	isPaused atomic.Bool // sendDueReports does nothing, since the host is about to be suspended

	// Guarded by core.mu.
	locks         unreportedLocks
	waits         unreportedWaits
	reportedWaits waitReportList
	waitsByID     map[uint64]*waitReport // of these
	// when the last check of all reported waits for another place began
	checkedAt     int64
	withdrawn     []*statepb.ReportKey // reports that are over and not withdrawn yet
	withdrawalSeq uint64               // number of the last command that withdrew some
	// of the locks and waits that were reported since the command reportSeq
	reportCost int
	// none is reported until this command is applied, since renewals wait behind them
	reportSeq uint64
	delays    delayBudget
	lastID    uint64
	isUrgent  bool // report everything at once, however new
	isSending bool // sendDueReports is adding the processes to the reports in unsent
	unsent    []unsentReport

	// Reported locks.
	byRequester locksByProcess // by the process that requested the lock
	byOpener    locksByProcess // by the process that opened the descriptor, if it is another one
	// by the open file, if its number is not the resource's: an alias, or the .lock of a directory
	byOtherFile locksByFile
	devices     map[uint64]bool // of their open files

	processIndexes     processIndexSet
	comparisonLimiters map[uint32]*rate.Limiter // by user, see payForWholeCrowds

	// those of crowded resources, see findHeld; entries may be out of date
	byReportID map[uint64]*Lock
}

// hasUnreported reports whether something is to be reported soon.
func (rp *reporter) hasUnreported() bool {
	return rp.locks.First() != nil || rp.waits.hasOlder(math.MaxInt64) || len(rp.withdrawn) > 0
}

// isDue reports whether something may have to be reported now.
func (rp *reporter) isDue(now int64) bool {
	before := now - int64(reportAfter)
	return rp.isUrgent || len(rp.withdrawn) > 0 || rp.reportedWaits.First() != nil ||
		rp.locks.First() != nil && rp.locks.First().entry.Since <= before || rp.waits.hasOlder(before)
}

// addWait adds a wait that has just begun.
func (rp *reporter) addWait(t *waitReport, now int64) {
	t.since, t.id = now, 0
	rp.waits.add(t)
}

// removeWait removes a wait that has ended, and withdraws its report.
func (rp *reporter) removeWait(t *waitReport) {
	t.drop()
	rp.delays.refund(&t.share)
	if t.id == 0 {
		return
	}
	rp.withdraw(t.ino(), t.id)
	delete(rp.waitsByID, t.id)
	t.id = 0
}

// waitLists returns the lists of all waits, first that of the reported ones.
func (rp *reporter) waitLists() []*waitReportList {
	return append([]*waitReportList{&rp.reportedWaits}, rp.waits.lists...)
}

// longestWait returns the age of the oldest wait, 0 if there is none. It looks at all waits, since
// those of a former run are not in order.
func (rp *reporter) longestWait(now int64) time.Duration {
	oldest := now
	for _, list := range rp.waitLists() {
		for t := list.First(); t != nil; t = t.links.Next() {
			oldest = min(oldest, t.since)
		}
	}
	return time.Duration(now - oldest)
}

// withdraw has a report withdrawn.
func (rp *reporter) withdraw(ino, id uint64) {
	if rp.session.id() != 0 {
		rp.withdrawn = append(rp.withdrawn, &statepb.ReportKey{Ino: ino, Id: id})
		rp.ticker.tickFast()
	}
}

// reset begins anew after the loss of a session, with which all its reports have ended. The locks
// are lost, but the waits continue.
func (rp *reporter) reset() {
	rp.withdrawn, rp.withdrawalSeq, rp.reportSeq = nil, 0, 0
	clear(rp.waitsByID)
	var waits []*waitReport
	for _, y := range rp.waitLists() {
		for t := y.First(); t != nil; t = y.First() {
			t.drop()
			t.id, t.seq = 0, 0
			rp.delays.refund(&t.share)
			waits = append(waits, t)
		}
	}
	for _, t := range waits {
		rp.waits.add(t)
	}
}

// run is the goroutine that sends the reports. It looks at processes, which may block.
func (rp *reporter) run() {
	defer rp.goroutines.Done()
	rp.goroutines.Go(rp.watchHeirs)
	for {
		select {
		case <-rp.stopped:
			return
		case <-rp.wake:
		}
		for rp.sendDueReports() {
		}
	}
}

// sendDueReports sends the reports that are due now, up to a limit, and reports whether there may
// be more.
func (rp *reporter) sendDueReports() (more bool) {
	rp.mu.Lock()
	session := rp.session.id()
	if session == 0 || rp.phase == phaseClosed || rp.isPaused.Load() {
		rp.mu.Unlock()
		return false
	}
	withdrawn, list := rp.takeDue()
	rp.isSending, rp.unsent = len(withdrawn)+len(list) > 0, list
	rp.unlock()
	if len(withdrawn)+len(list) == 0 {
		return false
	}
	rp.addProcesses(list)
	rp.mu.Lock()
	rp.isSending, rp.unsent = false, nil
	if rp.session.id() == session {
		rp.queueReports(withdrawn, list)
	}
	rp.unlock()
	return true
}

// takeDue takes the reports that are due now.
func (rp *reporter) takeDue() (withdrawn []*statepb.ReportKey, list []unsentReport) {
	rp.mu.AssertHeld()
	now := rp.cfg.Now()
	before := now - int64(reportAfter)
	if rp.isUrgent {
		before += int64(reportAfter)
	}
	base := rp.bootWallTime()
	if rp.proposer.hasResult(rp.withdrawalSeq) {
		n := min(len(rp.withdrawn), maxWithdrawals)
		withdrawn, rp.withdrawn = rp.withdrawn[:n:n], rp.withdrawn[n:]
	}
	// After a grant to many requests, the reports of their waits are withdrawn before their locks
	// are reported. Else all hosts would search for deadlocks between the new locks and waits that
	// are over.
	if !rp.proposer.hasResult(rp.reportSeq) || len(rp.withdrawn) > maxWithdrawals && !rp.isUrgent {
		return withdrawn, nil
	}
	due := rp.locks.takeOlder(before, before+int64(reportAfter-reportTogetherAfter))
	list = slices.Grow(list, len(due))
	for _, l := range due {
		if !l.entry.IsHeld() {
			continue
		}
		list = append(list, rp.newLockReport(l, base))
		rp.table.NotifyOfReportedWaits(&l.entry, rp.View())
	}
	outdated := rp.findOutdatedWaits(now)
	for _, t := range append(outdated, rp.takeNewWaits(before, maxWaitReports-len(outdated))...) {
		list = append(list, rp.newWaitReport(t, base))
	}
	rp.isUrgent = rp.isUrgent && (len(list) >= maxOutdatedWaits)
	return withdrawn, list
}

// findOutdatedWaits returns the next reported waits that need another report.
func (rp *reporter) findOutdatedWaits(now int64) (waits []*waitReport) {
	checked := &rp.reportedWaits
	pause := int64(recheckTick) * int64(max(1, len(rp.waitsByID)/fewRechecks))
	if checked.cursor == nil && (rp.isUrgent || now-rp.checkedAt >= pause) {
		checked.cursor, rp.checkedAt = checked.First(), now
	}
	promised := make(map[uint32]int)
	for ; checked.cursor != nil && len(waits) < maxOutdatedWaits; checked.cursor = checked.cursor.links.Next() {
		t := checked.cursor
		if t.lock != nil && !t.lock.entry.IsWaiting() {
			continue
		}
		if t.isOutdated || t.lock != nil && rp.hasMoved(t) || rp.reserveComparisons(t, promised) || rp.hasNewAncestorLocks(t, now) {
			waits = append(waits, t)
		}
	}
	return waits
}

// takeNewWaits gives IDs to some waits that began at or before a time, and returns them.
func (rp *reporter) takeNewWaits(before int64, most int) (waits []*waitReport) {
	isDue := func(t *waitReport) bool {
		// the wait may be caused only by a slow log, which a report would slow down further
		return t.since <= before && (rp.isUrgent || rp.proposer.hasResult(t.seq))
	}
	for len(waits) < most {
		t := rp.waits.take(isDue)
		if t == nil {
			break
		}
		rp.reportedWaits.add(t)
		rp.lastID++
		t.id = rp.lastID
		rp.waitsByID[t.id] = t
		waits = append(waits, t)
	}
	return waits
}

// queueReports proposes the reports that are still true.
func (rp *reporter) queueReports(withdrawn []*statepb.ReportKey, list []unsentReport) {
	rp.mu.AssertHeld()
	op := &statepb.Report{Gone: withdrawn}
	for i := range list {
		x := &list[i]
		id := x.report.Id
		switch {
		case x.lock != nil:
			if x.replaces != 0 {
				op.Gone = append(op.Gone, &statepb.ReportKey{Ino: x.report.Ino, Id: x.replaces})
			}
			if x.lock.reportID != id {
				continue // released meanwhile
			}
			rp.reportCost += lockReportCost
		case x.wait.id != id:
			continue
		case x.isPostponed:
			x.wait.isOutdated = true
			continue
		default:
			x.wait.isOutdated = false
			rp.addDelayedLocks(x)
			if x.delayed.isDetached && x.wait.lock != nil {
				rp.host.searchAsDetachedHeir(x.wait.lock)
			}
			rp.reportCost += fewDelayedLocks + int(x.wait.share.locks)
		}
		op.Set = append(op.Set, x.report)
	}
	rp.counts.Reports += uint64(len(op.Set))
	if len(op.Gone)+len(op.Set) == 0 {
		return
	}
	cmd := &statepb.Command{Op: &statepb.Command_Report{Report: op}}
	rp.proposer.queueInternal(cmd)
	if len(withdrawn) > 0 {
		rp.withdrawalSeq = cmd.Seq
	}
	if rp.reportCost >= maxReportCost {
		rp.reportSeq, rp.reportCost = cmd.Seq, 0
	}
}

// find returns the lock or wait of this host that was reported under a key; both are nil if it is
// over.
func (rp *reporter) find(k state.ReportKey) (held *Lock, waits *waitReport) {
	if t := rp.waitsByID[k.ID]; t != nil {
		return nil, t
	}
	return rp.findHeld(k.Ino, k.ID), nil
}

// The locks of a resource that has at least minCrowd are in reporter.byReportID for up to crowdTime
// after a search.
const (
	minIndexedCrowd = 64
	crowdIndexTTL   = 2 * time.Second
)

// findHeld returns the held lock of a resource that was reported under an ID, or nil. Searches come
// in series, as when all locks of a file are revoked, so the first search builds an index for the
// following ones.
func (rp *reporter) findHeld(ino, id uint64) *Lock {
	if l := rp.byReportID[id]; l != nil && l.reportID == id && l.entry.Ino == ino && l.entry.IsHeld() {
		return l
	}
	for t := range rp.table.HeldLocks(ino) {
		if l := t.User.(*Lock); l.reportID == id {
			if rp.table.HeldCount(ino) >= minIndexedCrowd {
				rp.indexCrowd(ino)
			}
			return l
		}
	}
	return nil
}

func (rp *reporter) indexCrowd(ino uint64) {
	if rp.byReportID == nil {
		rp.byReportID = make(map[uint64]*Lock, rp.table.HeldCount(ino))
		rp.runAfter(crowdIndexTTL, func() {
			rp.mu.Lock()
			defer rp.mu.Unlock()
			rp.byReportID = nil
		})
	}
	for t := range rp.table.HeldLocks(ino) {
		l := t.User.(*Lock)
		rp.byReportID[l.reportID] = l
	}
}

// reportNow has all locks and waits reported at once, since one of them is in a deadlock.
func (rp *reporter) reportNow() {
	rp.isUrgent = true
	rp.ticker.wakeDue = true
}
