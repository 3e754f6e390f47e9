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

// maxGuessedLinks is the length of the longest cycle that guessCycle uses as a pattern. To avoid a
// full search, guessCycle looks for a cycle through the same queues as the newest suspicion.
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
// The rejected map holds the dependencies that hosts have declined to confirm. They are avoided
// only if w is already part of a suspicion. The reason is that many waits may each form a cycle
// with the oldest wait in their queue. Those cycles share a dependency, and rejecting it in one
// cycle must not rule out the others. If the guessed cycle is rejected too, the search from w is
// repeated.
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

// followQueues looks for a cycle that includes g.wait and resembles the given cycle: its waits must
// come from the same queues, in the same order. It returns nil if it finds none.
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

// findPartner picks the next wait in a guessed cycle, and returns it with the link that leads to
// it. The result is nil unless the cycle's current last wait (from) depends on one of two
// candidates. Both come from the queue of the wait with key k: the oldest wait, and the one after
// k.
//
// Breaking a cycle refuses its youngest wait. If many cycles shared that victim, refusing it would
// restart all their searches. The oldest wait is the least likely victim, so it is tried first,
// unless it is younger than g.wait, the wait that the cycle starts from.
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

// link checks the dependency from → to between two waits, and returns it as a CycleLink. The bool
// result is false if no such dependency is found, or if a host has declined to confirm it. The
// check is not exhaustive; see findBlocker.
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

// canGuessNext reports whether the next wait to be checked for a deadlock is in a cycle that
// guessCycle can find without a full search. If so, many other waits are probably in similar
// cycles. Calling guessCycle for each is then cheaper than running dropNeedlessSearches over all
// waits.
func (s *State) canGuessNext() bool {
	next := s.cur.sweep.next
	if len(s.searchQueue) > 0 {
		next = s.searchQueue[0]
	}
	w := s.firstWaitFrom(next)
	return w != nil && s.guessCycle(w, nil, nil) != nil
}

// findBlocker takes two waits, and returns a lock that blocks the first and belongs to the process
// of the second, or nil. It checks at most maxInspectedLocks locks. If the second wait is a
// conversion, the lock being converted is checked first.
//
// Locks in w.HeldByParents are ignored. Their holders are waiting for w's process to exit, so such
// a lock already forms a cycle with w alone.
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
