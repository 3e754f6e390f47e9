// Frozen: the results and step counts of the code in this file are part of the format level, and
// must not change. See "Caveats" in doc.go.

package state

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// If a thousand readers all convert to EX, or request EX on the parent directory, every pair of
// them forms a cycle. Several crowds may also wait for each other. A full search would scan all
// their locks once per wait. It could also route every cycle through one young wait, and refusing
// that victim would restart all the searches. The state therefore first guesses a cycle and checks
// only its links. It tries another wait in the same queue, and then one wait from each queue in the
// newest suspicion.
//
// Known limits: a ring of more than 4,096 processes, or of more than 64 crowds, still costs one
// long search per wait. Every wait gets a search if the cluster has more than about 100,000 waits,
// or if their processes hold more than about 250,000 locks.

// guessCycle avoids a full search by looking for a cycle that resembles the newest suspicion. It
// does so only if that suspicion has at most maxGuessedLinks waits.
const maxGuessedLinks = 64

// cycleGuess is a cheap attempt to find a cycle that includes a given wait. Rather than traverse
// the whole wait-for graph, it checks only a few waits that are likely to complete the cycle.
type cycleGuess struct {
	state      *State
	wait       *Report
	rejected   map[waitEdge]bool
	releasable map[ReportKey]bool
}

// guessCycle tries to find a cycle that includes the wait w, by checking only a few likely waits.
// It returns nil if they do not form one.
//
// Many guessed cycles can share one dependency. If a host declines to confirm it in one cycle, the
// others could still be deadlocks. guessCycle therefore avoids rejected dependencies only if w is
// already part of a suspicion. If a host rejects the guess too, another search from w follows.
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

// followQueues tries to build a cycle that starts at g.wait, using an existing cycle as a model. It
// picks one wait from each queue that the model passes through, in the same order. It returns nil
// if those waits do not form a cycle.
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

// findPartner extends a guessed cycle by one wait. Given the last wait so far, it returns a wait
// that this one depends on and the link between them, or nil. It tries only two candidates, from
// the same resource and session as k: the oldest wait, and the first wait after k.
//
// The oldest wait is tried first, unless it is younger than the wait that starts the cycle. A
// deadlock is broken by refusing its youngest wait. If many cycles shared that wait, refusing it
// would restart all their searches.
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

// link reports whether the first wait depends on the second, and if so returns that dependency. It
// ignores dependencies that a host has declined to confirm. It can also miss some; see findBlocker.
func (g *cycleGuess) link(from, to *Report) (_ CycleLink, counts bool) {
	h := g.state.findBlocker(from, to)
	if h == nil || g.releasable[h.ReportKey] || g.rejected[waitEdge{h.ReportKey, to.ReportKey}] {
		return CycleLink{}, false
	}
	return CycleLink{Wait: from.ReportKey, Cause: CauseLock, Blocker: h.ReportKey}, true
}

// firstWaitFrom returns the first wait whose key is at least k, or nil.
func (s *State) firstWaitFrom(k ReportKey) (first *Report) {
	s.reportIndex.allWaits.AscendGreaterOrEqual(&Report{ReportKey: k}, func(w *Report) bool {
		first = w
		return false
	})
	return first
}

// canGuessNext reports whether guessCycle finds a cycle for the next pending deadlock search. If
// so, many other waits are probably in similar cycles. Guessing each one is then cheaper than
// building a graph of all waits to rule out searches, as dropNeedlessSearches does.
func (s *State) canGuessNext() bool {
	next := s.cur.sweep.next
	if len(s.searchQueue) > 0 {
		next = s.searchQueue[0]
	}
	w := s.firstWaitFrom(next)
	return w != nil && s.guessCycle(w, nil, nil) != nil
}

// findBlocker returns a lock that blocks the wait w and belongs to the other wait's process, or
// nil. It checks at most maxInspectedLocks locks. If the other wait is a conversion, the lock being
// converted is checked first.
//
// It ignores locks held by the ancestors of w's process. An ancestor is assumed to be waiting for
// that process to exit, so such a lock forms a cycle without the other wait.
func (s *State) findBlocker(w, other *Report) (blocker *Report) {
	if w == other || w.Kind == ReportRange || (w.Flags|other.Flags)&queue.NoDlckWt != 0 {
		return nil
	}

	p, looks := resourceMode{w.WaitsAt, w.neededMode()}, 0
	visit := func(h *Report) bool {
		looks++
		blocks := (h.Ino == p.ino && h.Flags&queue.NoDlckBlk == 0 && !queue.Compatible(h.Mode, p.mode)) || h.blocksByIntent(&s.cur, p)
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
