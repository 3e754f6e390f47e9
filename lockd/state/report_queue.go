package state

import (
	"github.com/google/btree"

	"github.com/lockfs/lockfs/lockd/queue"
)

// This file contains queries about the order of the reported waits in a host's queue.

// firstWaitKey returns a key that sorts before all waits at a resource.
func firstWaitKey(at uint64) *Report {
	return &Report{ReportDetails: &ReportDetails{WaitDetails: &WaitDetails{WaitsAt: at, AmongConversions: true, Rank: -1 << 63}}}
}

// firstWait returns the wait at the head of a session's queue for a resource, or nil if that queue
// is empty.
func (g *reportIndex) firstWait(at, session uint64) (head *Report) {
	g.eachWaitOfSession(at, session, func(r *Report) bool {
		head = r
		return false
	})
	return head
}

// eachWaitOfSession calls f with each wait in a session's queue for a resource. It starts at the
// head of the queue, and stops if f returns false.
func (g *reportIndex) eachWaitOfSession(at, session uint64, f func(*Report) bool) {
	first := firstWaitKey(at)
	first.Session = session
	g.waits.AscendGreaterOrEqual(first, func(r *Report) bool { return r.WaitsAt == at && r.Session == session && f(r) })
}

// eachWaitAhead calls f with each wait ahead of w in the queue of its host, the nearest first,
// until f returns false.
func (g *reportIndex) eachWaitAhead(w *Report, f func(*Report) bool) {
	g.waits.DescendLessOrEqual(w, func(r *Report) bool {
		if r == w {
			return true
		}
		return isSameQueue(r, w) && f(r)
	})
}

// isSameQueue reports whether two waits are queued at the same resource on the same host.
func isSameQueue(a, b *Report) bool { return a.WaitsAt == b.WaitsAt && a.Session == b.Session }

func (g *reportIndex) hasWaits(at uint64) bool {
	found := false
	g.waits.AscendGreaterOrEqual(firstWaitKey(at), func(r *Report) bool {
		found = r.WaitsAt == at
		return false
	})
	return found
}

// hasWaitsOfOthers reports whether any session other than the given one is waiting for a resource.
func (g *reportIndex) hasWaitsOfOthers(at, session uint64) bool {
	found := false
	isOther := func(r *Report) bool {
		if r.WaitsAt == at && r.Session != session {
			found = true
		}
		return false
	}
	g.waits.AscendGreaterOrEqual(firstWaitKey(at), isOther)
	g.waits.DescendLessOrEqual(firstWaitKey(at+1), isOther)
	return found
}

// hasWaitsBehind reports whether w may block another wait: either one behind it in its host's queue
// or, if w is first in that queue, one on another host.
func (g *reportIndex) hasWaitsBehind(w *Report) bool {
	if waitBehind(g.waits, w) != nil {
		return true
	}
	return waitAhead(g.waits, w) == nil && g.hasWaitsOfOthers(w.WaitsAt, w.Session)
}

// isFirstWait reports whether no other process is waiting ahead of w in its host's queue. Waits
// with the NoDlckBlk flag are ignored.
func (g *reportIndex) isFirstWait(w *Report) bool {
	head := waitAhead(g.streakHeads, w)
	if head == nil {
		return true
	}
	return isSameStreak(head, w) && waitAhead(g.streakHeads, head) == nil
}

// isSameStreak reports whether two adjacent waits in a queue come from the same process. A run of
// such waits is called a streak. It returns false if either wait is nil.
func isSameStreak(a, b *Report) bool { return a != nil && b != nil && hasSameKnownTgid(a, b) }

func (g *reportIndex) addToStreak(w *Report) {
	if w.Flags&queue.NoDlckBlk != 0 {
		return
	}
	g.blockingWaits.ReplaceOrInsert(w)
	g.updateStreakHead(waitAhead(g.blockingWaits, w), w)
	g.updateStreakHead(w, waitBehind(g.blockingWaits, w))
}

func (g *reportIndex) removeFromStreak(w *Report) {
	if _, found := g.blockingWaits.Delete(w); found {
		g.streakHeads.Delete(w)
		g.updateStreakHead(waitAhead(g.blockingWaits, w), waitBehind(g.blockingWaits, w))
	}
}

// updateStreakHead records whether w starts a streak, which is a run of consecutive waits from one
// process. `ahead` is the previous wait in the queue, or nil. If w is nil, nothing happens.
func (g *reportIndex) updateStreakHead(ahead, w *Report) {
	switch {
	case w == nil:
	case isSameStreak(ahead, w):
		g.streakHeads.Delete(w)
	default:
		g.streakHeads.ReplaceOrInsert(w)
	}
}

// waitAhead returns the wait in the given tree that directly precedes w in its host's queue, or
// nil.
func waitAhead(waits *btree.BTreeG[*Report], w *Report) (ahead *Report) {
	waits.DescendLessOrEqual(w, findNeighbor(w, &ahead))
	return ahead
}

// waitBehind returns the next wait after w in the same host's queue, or nil. It considers only the
// waits in the given tree.
func waitBehind(waits *btree.BTreeG[*Report], w *Report) (behind *Report) {
	waits.AscendGreaterOrEqual(w, findNeighbor(w, &behind))
	return behind
}

// findNeighbor returns a B-tree callback that stops at the first wait other than w. If that wait is
// in the same queue as w, the callback stores it in *neighbour.
func findNeighbor(w *Report, neighbour **Report) btree.ItemIteratorG[*Report] {
	return func(r *Report) bool {
		if r != w && isSameQueue(r, w) {
			*neighbour = r
		}
		return r == w
	}
}
