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
	s := cycleSearch[H]{q: q, target: start, seen: make([]bool, n)}
	if !s.visit(start) {
		return nil
	}
	slices.Reverse(s.path)
	cycle := make([]H, len(s.path))
	for i, j := range s.path {
		cycle[i] = q.waiters()[j].holder
	}
	return cycle
}

// cyclicPrefix returns how many of the first waiters can be part of a cycle, or start if that is
// more. The last waiter of a cycle blocks one ahead of it, so its owner holds something here.
func (q *Queue[H]) cyclicPrefix(start int) int {
	line := q.waiters()
	if q.waitList.overtakers == 0 {
		line = line[:q.conversionCount()]
	}
	for i := len(line) - 1; i >= start; i-- {
		w := line[i]
		if w.replacesMode && q.GrantedMode(w.holder) >= CR || q.ownerHoldsLock(&Request[H]{OwnEntries: w.ownEntries, OwnIntents: w.ownIntents}) {
			return i + 1
		}
	}
	return start
}

// mayBlockAhead reports whether a lock of w or of its owner might block a waiter ahead of it.
func (q *Queue[H]) mayBlockAhead(w *waiter[H]) bool {
	m := q.GrantedMode(w.holder)
	return len(w.ownEntries) > 0 || w.ownIntents != [2]uint32{} || q.HasOverlap(m) || q.conflictsAhead(w, m)
}

// cycleSearch is a depth-first search from target back to it.
type cycleSearch[H comparable] struct {
	q      *Queue[H]
	target int
	seen   []bool
	path   []int // from the end of the cycle to target
}

// visit reports whether the waiter at index i waits for target, directly or through others.
func (s *cycleSearch[H]) visit(i int) bool {
	s.seen[i] = true
	if s.q.waitsFor(i, s.target) {
		s.path = append(s.path, i)
		return true
	}
	for j := range s.seen {
		if !s.seen[j] && s.q.waitsFor(i, j) && s.visit(j) {
			s.path = append(s.path, i)
			return true
		}
	}
	return false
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
	for k, n := range x.ownIntents {
		if n > 0 && q.intents[k] > w.ownIntents[k] && w.isBlockedInAllModes(had, CR+Mode(k)) {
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
