package state

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// If a thousand readers convert to EX, or ask for EX on the directory above, each pair of them is a
// cycle. A search would pass all their locks for each wait. It could also lead every cycle through
// one young wait, whose end as the victim would start all searches again. So a wait is first paired
// with the oldest wait of its host for the resource, and is then the victim of a cycle of its own.
// Two crowds may also wait for each other, so the queues of the newest suspicion are tried too.

// findPair returns the cycle of a wait with such an oldest wait, or nil.
func (s *State) findPair(w *Report, rejected map[waitEdge]bool, releasable map[ReportKey]bool) []CycleLink {
	if w.Kind == ReportRange || !s.cur.BoundsEntryWork() {
		return nil
	}
	queues := []ReportKey{w.ReportKey}
	if n := len(s.cur.suspicions); n > 0 && len(s.cur.suspicions[n-1].Links) == 2 {
		for _, l := range s.cur.suspicions[n-1].Links {
			queues = append(queues, l.Wait)
		}
	}
	link := func(from, to *Report) (_ CycleLink, counts bool) {
		h := s.findBlocker(from, to)
		if h == nil || releasable[h.ReportKey] || rejected[waitEdge{h.ReportKey, to.ReportKey}] {
			return CycleLink{}, false
		}
		return CycleLink{Wait: from.ReportKey, Cause: CauseLock, Blocker: h.ReportKey}, true
	}
	for _, k := range queues {
		oldest := w
		s.reportIndex.allWaits.AscendGreaterOrEqual(&Report{ReportKey: ReportKey{Ino: k.Ino, Session: k.Session}}, func(x *Report) bool {
			oldest = x
			return x == w
		})
		if there, counts := link(w, oldest); counts {
			if back, counts := link(oldest, w); counts {
				return []CycleLink{there, back}
			}
		}
	}
	return nil
}

// isSweepAtPair reports whether the sweep has come to a crowd of pairs. Their searches are cheaper
// than the pass over all waits that drops needless ones.
func (s *State) isSweepAtPair() (isPair bool) {
	s.reportIndex.allWaits.AscendGreaterOrEqual(&Report{ReportKey: s.cur.sweep.next}, func(w *Report) bool {
		isPair = s.findPair(w, nil, nil) != nil
		return false
	})
	return isPair
}

// findBlocker returns a lock of another wait's process that blocks w, or nil. It looks at a few
// only, first at the one that the other wait converts. It leaves out the locks of w's waiting
// parents, with which w is a cycle by itself.
func (s *State) findBlocker(w, other *Report) (blocker *Report) {
	if w == other || w.Kind == ReportRange || (w.Flags|other.Flags)&queue.NoDlckWt != 0 {
		return nil
	}
	p, looks := resourceMode{w.WaitsAt, w.neededMode()}, 0
	visit := func(h *Report) bool {
		looks++
		blocks := h.Ino == p.ino && h.Flags&queue.NoDlckBlk == 0 && !queue.Compatible(h.Mode, p.mode) || h.blocksByIntent(&s.cur, p)
		if blocks && isOwnLock(other, h) && !isOwnLock(w, h) && !slices.Contains(w.HeldByParents, h.ReportKey) {
			blocker = h
		}
		return blocker == nil && looks < maxJudgedLocks
	}
	if other.Kind == ReportConversion && len(other.HeldLocks) > 0 {
		if h := s.cur.Report(other.HeldLocks[0]); h != nil && !h.IsWait() {
			visit(h)
		}
	}
	if blocker == nil {
		s.reportIndex.eachDelayedLock(&s.cur, other, visit)
	}
	s.searchSteps -= looks
	return blocker
}
