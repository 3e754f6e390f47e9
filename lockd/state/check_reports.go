package state

import (
	"fmt"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

func (v *View) checkReports() error {
	counts := make(map[uint64]uint64)
	var bad error
	v.reports.Scan(func(r *Report) bool {
		counts[r.Session]++
		_, ok := parseReport(r.Session, r.ToProto(), r.ReportDetails)
		switch {
		case !ok || !v.mayHaveReports(r.Ino):
			bad = fmt.Errorf("report %v of session %d", r.ToProto(), r.Session)
		case r.IsWait() != (r.FirstIndex > 0) || r.FirstIndex > v.index:
			bad = fmt.Errorf("report %v of session %d and entry %d at index %d", r.ToProto(), r.Session, r.FirstIndex, v.index)
		}
		return bad == nil
	})
	if bad != nil {
		return bad
	}

	for _, x := range v.sessions.Scan {
		if x.Reports != counts[x.ID] {
			return fmt.Errorf("session %d counts %d reports, has %d", x.ID, x.Reports, counts[x.ID])
		}
		delete(counts, x.ID)
	}
	if len(counts) > 0 {
		return fmt.Errorf("%d unknown sessions have reports", len(counts))
	}
	return v.checkDeadlockDetection()
}

func (v *View) checkDeadlockDetection() error {
	for _, check := range []func() error{v.checkSuspicions, v.checkDeadlocks, v.checkDeferredSearches} {
		if err := check(); err != nil {
			return err
		}
	}
	if len(v.suspicions) > maxSuspicions || len(v.deadlocks) > maxDeadlocks {
		return fmt.Errorf("%d suspicions, %d deadlocks", len(v.suspicions), len(v.deadlocks))
	}
	return nil
}

func (v *View) mayHaveReports(ino uint64) bool {
	if ino == 0 || ino >= v.nextIno {
		return false
	}
	// Reports may outlive their node; see dropNodeReports.
	return v.Node(ino) != nil || v.BoundsEntryWork()
}

func (v *View) checkSuspicions() error {
	for i, x := range v.suspicions {
		isOutOfOrder := i > 0 && v.suspicions[i-1].ID >= x.ID
		isLengthValid := len(x.Links) > 0 && len(x.Links) <= maxCycleLinks
		if isOutOfOrder || x.ID>>suspicionBits > v.index || !isLengthValid {
			return fmt.Errorf("suspicion %d of %d links at index %d", x.ID, len(x.Links), v.index)
		}
		for j := range x.Links {
			l := &x.Links[j]
			w := v.Report(l.Wait)
			ok := w != nil && w.IsWait() && w.Flags&queue.NoDlckWt == 0
			switch l.Cause {
			case CauseLock:
				h := v.Report(l.Blocker)
				ok = ok && h != nil && !h.IsWait()
			case CauseWait:
				ok = ok && l.Blocker == x.Links[(j+1)%len(x.Links)].Wait
			case CauseRange:
			default:
				ok = false
			}
			if !ok {
				return fmt.Errorf("suspicion %d: link %+v", x.ID, *l)
			}
		}

		for _, a := range x.Replies {
			if !slices.Contains(x.sessions(), a.Session) {
				return fmt.Errorf("suspicion %d has a reply from uninvolved session %d", x.ID, a.Session)
			}
		}
		if x.isConfirmed() {
			return fmt.Errorf("suspicion %d is confirmed but was not ended", x.ID)
		}
	}
	return nil
}

func (v *View) checkDeadlocks() error {
	for i, c := range v.deadlocks {
		isDuplicate := i > 0 && v.deadlocks[i-1].ID == c.ID
		isLengthValid := len(c.Members) > 0 && len(c.Members) <= maxDeadlockMembers
		if isDuplicate || c.Index > v.index || !isLengthValid {
			return fmt.Errorf("deadlock %d of index %d", c.ID, c.Index)
		}
	}
	return nil
}

func (v *View) checkDeferredSearches() error {
	seen := make(map[ReportKey]bool)
	for _, k := range v.deferredSearches {
		// With BoundsEntryWork, a wait that no longer exists may remain in the list.
		if (v.Report(k) == nil && !v.BoundsEntryWork()) || seen[k] {
			return fmt.Errorf("a search for deadlocks through %v", k)
		}
		seen[k] = true
	}
	return nil
}

// checkReportIndex rebuilds the report index from scratch, and verifies that the incrementally
// maintained index has the same sizes.
func (s *State) checkReportIndex() error {
	g := buildReportIndex(&s.cur)
	has := func(g *reportIndex) [7]int {
		return [...]int{g.waits.Len(), g.byProcess.Len(), g.delayedReleases.Len(), g.allWaits.Len(), len(g.rangeWaits), g.blockingWaits.Len(), g.streakHeads.Len()}
	}
	if has(&s.reportIndex) != has(&g) {
		return fmt.Errorf("the report index has the sizes %d instead of %d", has(&s.reportIndex), has(&g))
	}
	return nil
}

// maxCheckedWaits is the number of waits above which checkSearchFilter is skipped, because it runs
// a search from every wait.
const maxCheckedWaits = 16

// checkSearchFilter verifies that dropNeedlessSearches would never drop a deadlock search that
// would have found a cycle.
func (s *State) checkSearchFilter() (err error) {
	if n := s.reportIndex.allWaits.Len(); n == 0 || n > maxCheckedWaits {
		return nil
	}
	kept, isComplete := s.waitsThatMayBeInCycles()
	s.reportIndex.allWaits.Ascend(func(w *Report) bool {
		if !isComplete || slices.Contains(kept, w.ReportKey) {
			return true
		}
		if links, _ := s.findCycle(w, nil, s.releasableLocks(), maxSearch); links != nil {
			err = fmt.Errorf("the filter drops the search that finds the cycle %v", links)
		}
		return err == nil
	})
	return err
}
