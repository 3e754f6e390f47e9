// Frozen: the results and steps of this file belong to the format level. See "Caveats" in doc.go.

package state

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// If a thousand readers convert to EX, or ask for EX on the directory above, each pair of them is a
// cycle. Several crowds may also wait for each other. A search would pass all their locks for each
// wait. It could also lead every cycle through one young wait, whose end as the victim would start
// all searches again. So the state first guesses a cycle and checks only its links. It tries
// another wait of the same queue, and then one from each queue of the newest suspicion.
//
// A ring of more than 4,096 processes, or of more than 64 crowds, still costs one long search for
// each wait. Every wait gets a search if the cluster has more than about 100,000 waits, or if their
// processes have more than about 250,000 locks.

// maxGuessedLinks is the length of the longest suspicion from which a cycle is guessed.
const maxGuessedLinks = 64

// cycleGuess looks for a cycle through one wait without a search.
type cycleGuess struct {
	state      *State
	wait       *Report
	rejected   map[waitEdge]bool
	releasable map[ReportKey]bool
}

// guessCycle returns a cycle through a wait, or nil if the guesses fail. The first cycle of a wait
// may have rejected dependencies, so that a denial does not cost a crowd its oldest wait as a
// partner. If that cycle is denied too, the wait gets another search.
func (s *State) guessCycle(w *Report, rejected map[waitEdge]bool, releasable map[ReportKey]bool) []CycleLink {
	if w.Kind == ReportRange || !s.cur.BoundsEntryWork() {
		return nil
	}
	g := cycleGuess{state: s, wait: w, releasable: releasable}
	if links := g.tryKnownPatterns(); links == nil || len(rejected) == 0 || !s.isSuspected(w) {
		return links
	}
	g.rejected = rejected
	return g.tryKnownPatterns()
}

// isSuspected reports whether a wait is in the cycle of a suspicion.
func (s *State) isSuspected(w *Report) bool {
	const linksPerStep = 32
	s.searchSteps -= s.cur.linkCount() / linksPerStep
	return slices.ContainsFunc(s.cur.suspicions, func(x *Suspicion) bool { return x.includes(w.ReportKey) })
}

func (g *cycleGuess) tryKnownPatterns() []CycleLink {
	links, known := g.followQueues([]CycleLink{{Wait: g.wait.ReportKey}}), g.state.cur.suspicions
	if n := len(known); links == nil && n > 0 && len(known[n-1].Links) <= maxGuessedLinks {
		return g.followQueues(known[n-1].Links)
	}
	return links
}

// followQueues returns a cycle that passes the queues of a model in their order, or nil.
func (g *cycleGuess) followQueues(model []CycleLink) (links []CycleLink) {
	from := g.wait
	for i := 0; i < len(model)+len(links); i++ {
		to, there := g.findPartner(from, model[i%len(model)].Wait)
		if to == nil && links == nil {
			continue
		}
		if to == nil || len(links) == len(model) || slices.ContainsFunc(links, func(l CycleLink) bool { return l.Wait == to.ReportKey }) {
			return nil
		}
		links, from = append(links, there), to
		if back, counts := g.link(to, g.wait); counts {
			return append(links, back)
		}
	}
	return nil
}

// findPartner returns a wait in the queue of k on which another one depends, or nil. Each cycle is
// to have a victim of its own. So it takes the oldest wait of the queue if that would not be the
// victim, and else the one after k.
func (g *cycleGuess) findPartner(from *Report, k ReportKey) (*Report, CycleLink) {
	oldest := g.state.firstWaitFrom(ReportKey{Ino: k.Ino, Session: k.Session})
	partners := [...]*Report{oldest, g.state.firstWaitFrom(ReportKey{Ino: k.Ino, Session: k.Session, ID: k.ID + 1})}
	if isYounger(oldest, g.wait) {
		slices.Reverse(partners[:])
	}
	for _, to := range partners {
		g.state.searchSteps--
		if to == nil {
			continue
		}
		if l, counts := g.link(from, to); counts {
			return to, l
		}
	}
	return nil, CycleLink{}
}

// link returns the link between two waits, if it finds one that no host has denied.
func (g *cycleGuess) link(from, to *Report) (_ CycleLink, counts bool) {
	h := g.state.findBlocker(from, to)
	if h == nil || g.releasable[h.ReportKey] || g.rejected[waitEdge{h.ReportKey, to.ReportKey}] {
		return CycleLink{}, false
	}
	return CycleLink{Wait: from.ReportKey, Cause: CauseLock, Blocker: h.ReportKey}, true
}

// firstWaitFrom returns the wait with a key or else the next one, or nil.
func (s *State) firstWaitFrom(k ReportKey) (first *Report) {
	s.reportIndex.allWaits.AscendGreaterOrEqual(&Report{ReportKey: k}, func(w *Report) bool {
		first = w
		return false
	})
	return first
}

// canGuessNext reports whether the searches have come to a crowd whose cycles can be guessed. That
// is cheaper than the pass over all waits that drops needless searches.
func (s *State) canGuessNext() bool {
	next := s.cur.sweep.next
	if len(s.searchQueue) > 0 {
		next = s.searchQueue[0]
	}
	w := s.firstWaitFrom(next)
	return w != nil && s.guessCycle(w, nil, nil) != nil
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
		return blocker == nil && looks < maxInspectedLocks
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
