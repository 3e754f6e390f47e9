package state

import "github.com/lockfs/lockfs/lockd/queue"

// If a thousand readers convert to EX, each pair of them is a cycle. A search would pass all their
// locks for each wait. It could also lead every cycle through one young wait, whose end as the
// victim would start all searches again. So a conversion is first paired with the oldest wait of
// its host for the resource, and is then the victim of a cycle of its own.

// findConversionPair returns the cycle of a conversion with that oldest wait, or nil.
func (s *State) findConversionPair(w *Report, rejected map[waitEdge]bool, releasable map[ReportKey]bool) (links []CycleLink) {
	if w.Kind != ReportConversion || !s.cur.BoundsEntryWork() {
		return nil
	}
	oldest := w
	s.reportIndex.allWaits.AscendGreaterOrEqual(&Report{ReportKey: ReportKey{Ino: w.Ino, Session: w.Session}}, func(x *Report) bool {
		oldest = x
		return x == w
	})
	for _, pair := range [...][2]*Report{{w, oldest}, {oldest, w}} {
		h := s.cur.convertedBlocker(pair[0], pair[1])
		if h == nil || releasable[h.ReportKey] || rejected[waitEdge{h.ReportKey, pair[1].ReportKey}] {
			return nil
		}
		links = append(links, CycleLink{Wait: pair[0].ReportKey, Cause: CauseLock, Blocker: h.ReportKey})
	}
	return links
}

// convertedBlocker returns the lock that another wait converts, if it blocks w. Otherwise it
// returns nil.
func (v *View) convertedBlocker(w, other *Report) *Report {
	if w.Kind == ReportRange || other.Kind != ReportConversion || len(other.HeldLocks) == 0 || (w.Flags|other.Flags)&queue.NoDlckWt != 0 {
		return nil
	}
	h := v.Report(other.HeldLocks[0])
	if h == nil || h.IsWait() || h.Ino != w.WaitsAt || h.Flags&queue.NoDlckBlk != 0 || queue.Compatible(h.Mode, w.neededMode()) || isOwnLock(w, h) {
		return nil
	}
	return h
}
