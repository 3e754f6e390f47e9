package queue

import "slices"

// Cycle returns a cycle of waits inside this queue: it begins with h, each holder waits for the
// next one, and the last for h. It returns nil if there is none. The usual cycle is the conversion
// deadlock, in which two holders of PR request EX.
//
// A waiter waits for another one that is ahead of it, or that has a conflicting lock or intent
// while it waits itself. A conversion has one, and so does a request whose owner has the lock
// (OwnEntries) or the intents (OwnIntents). The lock of a holder that waits for a stronger one by
// Request does not count, since the holder may lower it at any time.
//
// NoDlckWt and NoDlckBlk work as in $ENQ: a request with the first waits for no other, and a lock
// or request with the second blocks no other.
//
// Every cycle is a deadlock as far as this queue knows. The caller must check whether another
// thread of an owner could still release a lock.
func (q *Queue[H]) Cycle(h H) []H {
	start := q.waiterIndex(h)
	if start < 0 {
		return nil
	}
	n := q.cyclicPrefix(start)
	if start >= n || start == n-1 && !q.mayBlockAhead(q.waiters()[start]) {
		return nil
	}
	return q.newCycleSearch(n).findCycle(start)
}

// cyclicPrefix returns how many of the first waiters can be part of a cycle, or start if that is
// more. The last waiter of a cycle blocks one ahead of it, so its owner holds something here.
func (q *Queue[H]) cyclicPrefix(start int) int {
	line := q.waiters()
	if q.waitList.owners.newRequests == 0 {
		line = line[:q.conversionCount()]
	}
	for i := len(line) - 1; i >= start; i-- {
		w := line[i]
		if w.replacesMode && q.GrantedMode(w.holder) >= CR || q.ownerHoldsLock(w) {
			return i + 1
		}
	}
	return start
}

// mayBlockAhead reports whether a lock of w or of its owner might block a waiter ahead of it.
func (q *Queue[H]) mayBlockAhead(w *waiter[H]) bool {
	held := q.blockingModes(w)
	for m := CR; m <= EX; m++ {
		if held&m.bit() != 0 && (q.HasOverlap(m) || q.conflictsAhead(w, m)) {
			return true
		}
	}
	return false
}

// blockingModes returns the modes of the locks and intents that w and its owner keep while w waits.
func (q *Queue[H]) blockingModes(w *waiter[H]) (modes modeSet) {
	add := func(h H) {
		if i := q.lockIndex(h); i >= 0 && q.granted[i].flags&NoDlckBlk == 0 {
			modes |= q.granted[i].mode.bit()
		}
	}
	if w.replacesMode {
		add(w.holder)
	}
	for _, o := range w.ownEntries {
		add(o)
	}
	for k, n := range w.ownIntents() {
		if n > 0 {
			modes |= (CR + Mode(k)).bit()
		}
	}
	return modes
}

// cycleSearch is a breadth-first search among the first waiters, which it names by their indexes.
// A waiter leaves each list of candidates once it is reached, so the search takes linear time.
type cycleSearch[H comparable] struct {
	q         *Queue[H]
	reachedBy []int            // for each waiter the one that waits for it, or -1
	reached   []int            // in the order of the search
	ahead     []int            // candidates before aheadEnd
	aheadEnd  int              // the highest index that was visited
	holding   [modeCount][]int // candidates by their blockingModes
}

// newCycleSearch prepares a search among the first n waiters.
func (q *Queue[H]) newCycleSearch(n int) *cycleSearch[H] {
	s := &cycleSearch[H]{q: q, reachedBy: slices.Repeat([]int{-1}, n)}
	for i, w := range q.waiters()[:n] {
		held := q.blockingModes(w)
		for m := CR; m <= EX; m++ {
			if held&m.bit() != 0 && w.flags&NoDlckBlk == 0 {
				s.holding[m] = append(s.holding[m], i)
			}
		}
	}
	return s
}

// findCycle returns the holders of a shortest cycle that begins with the waiter at start, or nil.
func (s *cycleSearch[H]) findCycle(start int) (cycle []H) {
	s.visit(start)
	for next := 0; next < len(s.reached) && s.reachedBy[start] < 0; next++ {
		s.visit(s.reached[next])
	}
	for i := s.reachedBy[start]; i >= 0; i = s.reachedBy[i] {
		if cycle = append(cycle, s.q.waiters()[i].holder); i == start {
			break
		}
	}
	slices.Reverse(cycle)
	return cycle
}

// visit reaches all waiters for which the one at index i waits.
func (s *cycleSearch[H]) visit(i int) {
	line := s.q.waiters()
	w := line[i]
	if w.flags&NoDlckWt != 0 {
		return
	}
	reach := func(j int) bool {
		if s.reachedBy[j] < 0 && s.q.waitsFor(i, j) {
			s.reachedBy[j], s.reached = i, append(s.reached, j)
		}
		return s.reachedBy[j] >= 0
	}
	if w.mode != NL {
		for ; s.aheadEnd < i; s.aheadEnd++ {
			if line[s.aheadEnd].flags&NoDlckBlk == 0 {
				s.ahead = append(s.ahead, s.aheadEnd)
			}
		}
		s.ahead = slices.DeleteFunc(s.ahead, reach)
	}
	for m := CR; m <= EX; m++ {
		if w.isBlockedInAllModes(s.q.heldMode(w), m) {
			s.holding[m] = slices.DeleteFunc(s.holding[m], reach)
		}
	}
}

// waitsFor reports whether the waiter at index i cannot go on before the one at j does.
func (q *Queue[H]) waitsFor(i, j int) bool {
	line := q.waiters()
	w, x := line[i], line[j]
	if i == j || w.flags&NoDlckWt != 0 || x.flags&NoDlckBlk != 0 || slices.Contains(w.ownEntries, x.holder) {
		return false
	}
	if j < i && w.mode != NL {
		return true
	}
	had := q.heldMode(w)
	if x.replacesMode && q.isBlockedByLockOf(w, had, x.holder) {
		return true
	}
	for k, n := range x.ownIntents() {
		if n > 0 && q.intents[k] > w.ownIntents()[k] && w.isBlockedInAllModes(had, CR+Mode(k)) {
			return true
		}
	}
	for _, o := range x.ownEntries {
		if o != w.holder && q.isBlockedByLockOf(w, had, o) && !slices.Contains(w.ownEntries, o) {
			return true
		}
	}
	return false
}

// isBlockedByLockOf reports whether o has a lock that blocks w.
func (q *Queue[H]) isBlockedByLockOf(w *waiter[H], had Mode, o H) bool {
	i := q.lockIndex(o)
	return i >= 0 && q.granted[i].flags&NoDlckBlk == 0 && w.isBlockedInAllModes(had, q.granted[i].mode)
}

// isBlockedInAllModes reports whether the granted mode m conflicts with the mode that w requests
// and with each of its alternates.
func (w *waiter[H]) isBlockedInAllModes(had, m Mode) bool {
	if !w.isBlockedBy(had, m) {
		return false
	}
	for _, alt := range w.alternates(had) {
		if alt != None && compatibleModes[alt][m] {
			return false
		}
	}
	return true
}
