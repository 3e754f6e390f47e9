// This file defines the lists that hold locks and waits until they are reported.

package lockd

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/intrusive"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// unreportedLocks lists the locks that have not been reported yet, in grant order. It is guarded by
// core.mu.
type unreportedLocks struct{ intrusive.List[Lock] }

func unreportedLinks(l *Lock) *intrusive.Links[Lock] { return &l.links }

// add appends a lock, or moves it to the end.
func (u *unreportedLocks) add(l *Lock) {
	u.drop(l)
	u.PushBack(l, &l.links)
	l.unreported = true
}

// drop removes a lock if it is in the list.
func (u *unreportedLocks) drop(l *Lock) {
	if l.unreported {
		u.Remove(&l.links, unreportedLinks)
		l.unreported = false
	}
}

// takeOlder removes and returns up to maxLockReports locks to report, oldest first. It takes two
// cutoffs for the grant time. If no lock is as old as the first cutoff, it returns nil. Otherwise
// it includes locks up to the second, later cutoff, so that younger locks can share the log entry.
func (u *unreportedLocks) takeOlder(first, before int64) (list []*Lock) {
	if u.First() == nil || u.First().entry.Since > first {
		return nil
	}
	for l := u.First(); l != nil && len(list) < maxLockReports && l.entry.Since <= before; l = u.First() {
		u.drop(l)
		list = append(list, l)
	}
	return list
}

// waitReport tracks the reporting of one waiting request. It is embedded in a waiter or a
// rangeWait.
type waitReport struct {
	lock  *Lock      // the waiting lock; nil for a byte range
	wait  *rangeWait // the waiting byte-range request; nil for a lock
	list  *waitReportList
	links intrusive.Links[waitReport]

	since int64 // when the wait started
	// seq is the sequence number of the host's latest command when the wait started. The wait is
	// not reported until that command completes. Before then, the request may just be waiting for a
	// slow log, which a report would slow down further.
	seq               uint64
	id                uint64 // report ID; 0 if not reported yet
	share             delayShare
	comparisonDeficit int // cost of a full scan to retry when the rate limit allows
	// isOutdated is set if the wait has already been given a report ID but must be reported again.
	isOutdated bool
	// shortcutFirstSeen passes the age of a retracted suspicion to its successor; see takeFirstSeen.
	shortcutFirstSeen int64

	// The next three fields record where the request was queued when it was last reported.
	waitsAt            uint64 // resource at which it waits
	isAmongConversions bool
	rank               int64

	ancestors             []uint32 // ancestors of the waiting process
	ancestorLocksListedAt int64    // when their locks were last added to the report
}

func (t *waitReport) ino() uint64 {
	if t.lock != nil {
		return t.lock.entry.Ino
	}
	return t.wait.ino
}

func (t *waitReport) uid() uint32 {
	if t.lock != nil {
		return t.lock.entry.UID
	}
	return t.wait.uid
}

// unreportedWaits holds the waits that have not been reported yet, in one list per user. It is
// guarded by core.mu.
//
// A report can take milliseconds to build, and a deadlock cannot be found until its waits are
// reported. Users are therefore served round-robin, so that one user with many waits cannot delay
// the detection of another user's deadlock.
type unreportedWaits struct {
	lists []*waitReportList // in round-robin order; any user may reuse an empty list
}

func (u *unreportedWaits) add(t *waitReport) {
	i := slices.IndexFunc(u.lists, func(w *waitReportList) bool { return w.First() != nil && w.First().uid() == t.uid() })
	if i < 0 {
		i = slices.IndexFunc(u.lists, func(w *waitReportList) bool { return w.First() == nil })
	}
	if i < 0 {
		i, u.lists = len(u.lists), append(u.lists, new(waitReportList))
	}
	u.lists[i].add(t)
}

// hasOlder reports whether any user's oldest unreported wait started at or before the given time.
func (u *unreportedWaits) hasOlder(before int64) bool {
	return slices.ContainsFunc(u.lists, func(w *waitReportList) bool { return w.First() != nil && w.First().since <= before })
}

// take removes and returns the next wait to report, or nil if there is none. It checks each user's
// oldest wait in round-robin order, and picks the first one that satisfies isDue. That user then
// moves to the back of the order.
func (u *unreportedWaits) take(isDue func(*waitReport) bool) *waitReport {
	for i, w := range u.lists {
		if t := w.First(); t != nil && isDue(t) {
			t.drop()
			u.lists = append(slices.Delete(u.lists, i, i+1), w)
			return t
		}
	}
	return nil
}

// waitReportList is a list of waits in insertion order. It is guarded by core.mu.
type waitReportList struct {
	intrusive.List[waitReport]
	cursor *waitReport // where an incremental scan resumes; nil if none is in progress
}

func (w *waitReportList) add(t *waitReport) {
	w.PushBack(t, &t.links)
	t.list = w
}

// drop removes a wait from its list, if it is in one.
func (t *waitReport) drop() {
	w := t.list
	if w == nil {
		return
	}
	if w.cursor == t {
		w.cursor = t.links.Next()
	}
	w.Remove(&t.links, func(t *waitReport) *intrusive.Links[waitReport] { return &t.links })
	t.list = nil
}

// newestLocks yields the locks whose reports have not been sent yet, and which may therefore be
// missing from the per-process indexes of processLocks.
func (rp *reporter) newestLocks(yield func(*Lock) bool) {
	for l := rp.locks.First(); l != nil; l = l.links.Next() {
		if !yield(l) {
			return
		}
	}
	for i := range rp.unsent {
		if l := rp.unsent[i].lock; l != nil && !yield(l) {
			return
		}
	}
}

// hasWaitOf reports whether a process has a reported request that takes part in deadlock detection.
// In a crowd of requests, it checks only some. The caller must not hold the mutex.
func (rp *reporter) hasWaitOf(pid uint32) bool {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	v := rp.View()
	looks := 0
	for t := rp.reportedWaits.First(); t != nil && looks < CrowdSize; t = t.links.Next() {
		looks++
		r := v.Report(state.ReportKey{Ino: t.ino(), Session: rp.session.id(), ID: t.id})
		if r != nil && r.Tgid == pid && r.Flags&queue.NoDlckWt == 0 {
			return true
		}
	}
	return false
}
