package queue

import (
	"fmt"
	"slices"
)

// Check returns an error if an invariant is broken. Tests and simulations call it after every step.
// Its cost grows with the square of the number of waiters. The invariants are:
//
//   - Counts, sets and the index agree with the lists.
//   - No two granted locks are incompatible, except those of one owner.
//   - No holder waits twice, and conversions come before new requests.
//   - No grantable request waits.
func (q *Queue[H]) Check() error {
	for _, check := range []func() error{q.checkCounts, q.checkIndex, q.checkGranted, q.checkWaitList, q.checkBlockers} {
		if err := check(); err != nil {
			return fmt.Errorf("queue: %w", err)
		}
	}
	return nil
}

// checkCounts verifies the per-mode counts against the granted locks and intents.
func (q *Queue[H]) checkCounts() error {
	var count [modeCount]uint32
	var present modeSet
	count[CR], count[CW] = q.intents[0], q.intents[1]

	for i := range q.granted {
		if m := q.granted[i].mode; !m.Valid() {
			return fmt.Errorf("%v has mode %d", q.granted[i].holder, m)
		}
		count[q.granted[i].mode]++
	}
	for m, n := range count {
		if n > 0 {
			present |= Mode(m).bit()
		}
	}

	if count != q.modeCounts || present != q.grantedModes {
		return fmt.Errorf("counts are %v (%b), want %v (%b)", q.modeCounts, q.grantedModes, count, present)
	}
	return nil
}

func (q *Queue[H]) checkIndex() error {
	isMissing := q.index == nil && len(q.granted) > indexThreshold
	hasWrongSize := q.index != nil && len(q.index.byHolder) != len(q.granted)
	if isMissing || hasWrongSize {
		return fmt.Errorf("the index does not have %d locks", len(q.granted))
	}

	seen := make(map[H]bool)
	for i := range q.granted {
		h := q.granted[i].holder
		if seen[h] || q.lockIndex(h) != i {
			return fmt.Errorf("%v is at index %d, but is found at %d", h, i, q.lockIndex(h))
		}
		seen[h] = true
		for m := NL; m <= EX; m++ {
			if isFound := q.nextConflict(i, m) == i; isFound == Compatible(q.granted[i].mode, m) {
				return fmt.Errorf("the index has the wrong mode for %v", h)
			}
		}
	}
	return nil
}

// checkGranted verifies that the granted locks are mutually compatible. Locks of the same owner are
// allowed to conflict. The queue does not know who owns a lock, so the check skips every lock whose
// overlapsOwn field is set.
func (q *Queue[H]) checkGranted() error {
	var count [modeCount]int
	for k, n := range q.intents {
		if m := CR + Mode(k); q.overlappingIntents&m.bit() == 0 {
			count[m] += int(n)
		}
	}
	for i := range q.granted {
		if g := &q.granted[i]; !g.overlapsOwn {
			count[g.mode]++
		}
	}

	for a := NL; a <= EX; a++ {
		for b := a; b <= EX; b++ {
			areBothGranted := count[a] > 0 && count[b] > 0
			if a == b {
				areBothGranted = count[a] > 1
			}
			if areBothGranted && !compatibleModes[a][b] {
				return fmt.Errorf("%v and %v are granted together", a, b)
			}
		}
	}
	return nil
}

// checkWaitList checks that the waiting requests are in a valid order, and that the wait list's
// counters and index agree with them.
func (q *Queue[H]) checkWaitList() error {
	seen := make(map[H]bool)
	var nconv uint32
	var owners ownerCounts
	var modes [modeCount]uint32

	for i := range q.waiters() {
		w := q.waiters()[i]
		switch {
		case seen[w.holder]:
			return fmt.Errorf("%v waits twice", w.holder)
		case q.waiterIndex(w.holder) != i:
			return fmt.Errorf("%v waits at index %d, but is found at %d", w.holder, i, q.waiterIndex(w.holder))
		case w.isConversion && int(nconv) < i:
			return fmt.Errorf("the conversion of %v waits behind new requests", w.holder)
		case w.replacesMode && !w.isConversion:
			return fmt.Errorf("the conversion of %v waits among new requests", w.holder)
		case w.flags&NoQueue != 0:
			return fmt.Errorf("%v waits despite noqueue", w.holder)
		case hasDuplicates(w.ownEntries) || slices.Contains(w.ownEntries, w.holder):
			return fmt.Errorf("%v has an own entry twice, or itself", w.holder)
		}

		if modes[w.mode] == 0 && q.waitList.firstOrders[w.mode] != w.order {
			return fmt.Errorf("%v is not known as the first waiter for %v", w.holder, w.mode)
		}
		seen[w.holder] = true
		modes[w.mode]++
		w.countOwner(&owners)
		if w.isConversion {
			nconv++
		}
	}

	l := q.waitList
	if l == nil {
		return nil
	}
	hasWrongIndexSize := l.orders != nil && len(l.orders) != len(seen)
	if modes != l.modeCounts || hasWrongIndexSize {
		return fmt.Errorf("waiters by mode are %v, want %v; the index has %d of %d", l.modeCounts, modes, len(l.orders), len(seen))
	}

	// an upper bound, so it may be higher
	owners.mostEntries = max(owners.mostEntries, l.owners.mostEntries)
	if nconv != l.conversions || owners != l.owners || int(l.start) >= len(l.waiters) {
		return fmt.Errorf("list of %d from %d: %d conversions, want %d; owners %+v, want %+v",
			len(l.waiters), l.start, l.conversions, nconv, l.owners, owners)
	}
	return nil
}

func hasDuplicates[H comparable](own []H) bool {
	for i := range own {
		if slices.Contains(own[:i], own[i]) {
			return true
		}
	}
	return false
}

// checkBlockers verifies that every waiting request has a reason to wait, according to
// [Queue.Blockers].
func (q *Queue[H]) checkBlockers() error {
	for e := range q.WaitingEntries() {
		held := false
		for b := range q.Blockers(e.Holder) {
			held = held || b != Blocker[H]{}
		}
		if !held {
			return fmt.Errorf("%v waits for %v, but nothing blocks it", e.Holder, e.Wanted)
		}
	}
	return nil
}
