package queue

import (
	"cmp"
	"iter"
	"maps"
	"slices"
)

// This file maintains the lists of granted locks and waiters, and their counts.

// lockIndex returns the index of h's lock in q.granted, or -1 if h has no lock.
func (q *Queue[H]) lockIndex(h H) int {
	if q.index != nil {
		if i, ok := q.index.byHolder[h]; ok {
			return int(i)
		}
		return -1
	}
	for i := range q.granted {
		if q.granted[i].holder == h {
			return i
		}
	}
	return -1
}

// addToIndex indexes the newly appended lock at position i. It creates the index once the list is
// longer than indexThreshold.
func (q *Queue[H]) addToIndex(i int) {
	if q.index != nil {
		q.index.add(i, &q.granted[i])
		return
	}
	if len(q.granted) <= indexThreshold {
		return
	}
	q.index = &longListIndex[H]{byHolder: make(map[H]int32, 2*len(q.granted))}
	for i := range q.granted {
		q.index.add(i, &q.granted[i])
	}
}

// removeLock removes the granted lock at index i, and moves the last lock into its place.
func (q *Queue[H]) removeLock(i int) {
	last := len(q.granted) - 1
	gone := q.granted[i]
	if q.index != nil {
		q.index.remove(i, &gone)
		if i < last {
			q.index.remove(last, &q.granted[last])
			q.index.add(i, &q.granted[last])
		}
	}
	q.granted[i] = q.granted[last]
	q.granted[last] = grantedLock[H]{}
	q.granted = q.granted[:last]
	q.uncountGrants(gone.mode, 1)
	if last == 0 {
		q.index = nil
		q.granted = reuseList(q.granted)
	}
}

// reuseList returns its argument truncated to length zero, so that the memory can be reused. If the
// slice is large, it returns nil instead, so that a resource does not stay at its peak memory use.
func reuseList[E any](emptied []E) []E {
	if cap(emptied) > 4*indexThreshold {
		return nil
	}
	return emptied[:0]
}

// setMode changes the mode of the lock at i.
func (q *Queue[H]) setMode(i int, m Mode) {
	q.uncountGrants(q.granted[i].mode, 1)
	if q.index != nil {
		q.index.remove(i, &q.granted[i])
	}
	q.granted[i].mode = m
	if q.index != nil {
		q.index.add(i, &q.granted[i])
	}
	q.countGrants(m, 1)
}

// nextConflict returns the index of the first granted lock at or after i that is incompatible with
// m, or len(q.granted) if there is none.
func (q *Queue[H]) nextConflict(i int, m Mode) int {
	modes := q.grantedModes & conflictingModes[m]
	switch {
	case modes == 0:
		return len(q.granted)
	case q.index != nil:
		return q.index.next(i, len(q.granted), modes)
	}
	for i < len(q.granted) && modes&q.granted[i].mode.bit() == 0 {
		i++
	}
	return i
}

// conflictingLocks yields the granted locks that are incompatible with m, excluding intents. The
// queue knows how many locks it has in each mode, so the scan stops after the last match.
func (q *Queue[H]) conflictingLocks(m Mode) iter.Seq[*grantedLock[H]] {
	return func(yield func(*grantedLock[H]) bool) {
		left := q.ConflictCount(m)
		for k, n := range q.intents {
			if !Compatible(CR+Mode(k), m) {
				left -= int(n)
			}
		}
		for i := -1; left > 0; left-- {
			if i = q.nextConflict(i+1, m); !yield(&q.granted[i]) {
				return
			}
		}
	}
}

// countGrants records that n more locks or intents are held in mode m.
func (q *Queue[H]) countGrants(m Mode, n uint32) {
	q.modeCounts[m] += n
	q.grantedModes |= m.bit()
}

// uncountGrants records that n fewer locks or intents are held in mode m.
func (q *Queue[H]) uncountGrants(m Mode, n uint32) {
	q.modeCounts[m] -= n
	if q.modeCounts[m] == 0 {
		q.grantedModes &^= m.bit()
	}
}

// waiters returns the waiting requests: conversions, then new requests.
func (q *Queue[H]) waiters() []*waiter[H] {
	if q.waitList == nil {
		return nil
	}
	return q.waitList.waiters[q.waitList.start:]
}

// conversionCount returns the number of waiting conversions.
func (q *Queue[H]) conversionCount() int {
	if q.waitList == nil {
		return 0
	}
	return int(q.waitList.conversions)
}

// waiterIndex returns the index of the holder's waiting request, or -1.
func (q *Queue[H]) waiterIndex(h H) int {
	line := q.waiters()
	if len(line) == 0 || q.waitList.orders == nil {
		for i := range line {
			if line[i].holder == h {
				return i
			}
		}
		return -1
	}
	order, ok := q.waitList.orders[h]
	if !ok {
		return -1
	}
	return q.indexOfOrder(order)
}

// indexOfOrder returns the index of the waiter with the given sort key.
func (q *Queue[H]) indexOfOrder(order int64) int {
	i, _ := slices.BinarySearchFunc(q.waiters(), order, func(w *waiter[H], order int64) int { return cmp.Compare(w.order, order) })
	return i
}

// wantedModes returns the modes that waiters request.
func (q *Queue[H]) wantedModes() (modes modeSet) {
	for m := NL; m <= EX && q.waitList != nil; m++ {
		if q.waitList.modeCounts[m] > 0 {
			modes |= m.bit()
		}
	}
	return modes
}

// insertionIndex returns the position at which w would join the waiters.
func (q *Queue[H]) insertionIndex(w *waiter[H]) int {
	switch {
	case w.isConversion && w.flags&HeadQue != 0:
		return 0
	case w.isConversion || w.flags&HeadQue != 0:
		return q.conversionCount()
	}
	return q.WaiterCount()
}

// noteOwner sets w.hasOwner to whether w's process has other locks, requests or intents in the
// queue. If w is already queued, call uncountOwner first, because it needs the old value to undo
// countOwner.
func (w *waiter[H]) noteOwner() { w.hasOwner = len(w.ownEntries) > 0 || w.ownIntents() != [2]uint32{} }

// isHolding reports whether w is a conversion whose process may be blocking other requests. The
// process may do so through the lock that it is converting, unless that lock is NL. It may also do
// so through its other locks, requests or intents in this queue.
func (w *waiter[H]) isHolding() bool { return w.isConversion && (w.keepsLock || w.hasOwner) }

func (w *waiter[H]) countOwner(c *ownerCounts) {
	if n := uint32(len(w.ownEntries)); n > 0 {
		c.withEntries, c.mostEntries = c.withEntries+1, max(c.mostEntries, n)
	}
	if w.hasOwner && !w.isConversion {
		c.newRequests++
	}
	if w.isHolding() {
		c.holdingConversions++
	}
}

// uncountOwner undoes countOwner.
func (w *waiter[H]) uncountOwner(c *ownerCounts) {
	if len(w.ownEntries) > 0 {
		c.withEntries--
		if c.withEntries == 0 {
			c.mostEntries = 0
		}
	}
	if w.hasOwner && !w.isConversion {
		c.newRequests--
	}
	if w.isHolding() {
		c.holdingConversions--
	}
}

// canBeOvertaken reports whether some waiter might be able to overtake the given number of waiters.
// That number must exclude paused waiters; see [Queue.SetPaused].
//
// A request for NL can overtake any number. Any other request can overtake only the waiters in its
// [Request.OwnEntries], so the longest such list sets the limit.
func (l *waitList[H]) canBeOvertaken(count int) bool {
	return l.modeCounts[NL] > 0 || count <= int(l.owners.mostEntries)
}

// nextOrder returns the sort key for a new waiter. Conversions sort before new requests, and within
// each group, HeadQue requests sort first. This order must agree with insertionIndex.
func (l *waitList[H]) nextOrder(w *waiter[H]) int64 {
	l.lastOrder++
	order := l.lastOrder
	if w.flags&HeadQue != 0 {
		order = -order
	}
	if w.isConversion {
		order -= 1 << 62
	}
	return order
}

// insertWaiter adds a request to the wait list.
func (q *Queue[H]) insertWaiter(request waiter[H]) {
	var w *waiter[H]
	if q.waitList == nil {
		q.waitList = new(waitList[H])
		q.waitList.waiters = q.waitList.inlineWaiters[:0]
		w = &q.waitList.firstWaiter
	} else {
		w = new(waiter[H])
	}

	*w = request
	w.noteOwner()
	if !w.keepsLock && w.replacesMode {
		w.keepsLock = q.GrantedMode(w.holder) >= CR
	}

	// Before growing the slice, reclaim the unused space at its front.
	l := q.waitList
	if len(l.waiters) == cap(l.waiters) && int(l.start) > len(l.waiters)/4 {
		n := copy(l.waiters, q.waiters())
		clear(l.waiters[n:])
		l.waiters, l.start = l.waiters[:n], 0
	}

	w.order = l.nextOrder(w)
	l.waiters = slices.Insert(l.waiters, int(l.start)+q.insertionIndex(w), w)
	if w.isConversion {
		l.conversions++
	}
	w.countOwner(&l.owners)

	l.modeCounts[w.mode]++
	if l.modeCounts[w.mode] == 1 || w.order < l.firstOrders[w.mode] {
		l.firstOrders[w.mode] = w.order
	}

	switch {
	case l.orders != nil:
		l.orders[w.holder] = w.order
	case q.WaiterCount() > indexThreshold:
		l.orders = make(map[H]int64)
		for _, x := range q.waiters() {
			l.orders[x.holder] = x.order
		}
	}
}

// removeWaiter removes the waiter at index i, shifting whichever side of the list is shorter. It
// frees the wait list if no waiters remain.
func (q *Queue[H]) removeWaiter(i int) {
	l := q.waitList
	at := int(l.start) + i
	w := l.waiters[at]
	if w.isConversion {
		l.conversions--
	}
	w.uncountOwner(&l.owners)

	l.modeCounts[w.mode]--
	if l.modeCounts[w.mode] > 0 && w.order == l.firstOrders[w.mode] {
		behind := l.waiters[at+1:]
		l.firstOrders[w.mode] = behind[slices.IndexFunc(behind, func(x *waiter[H]) bool { return x.mode == w.mode })].order
	}
	delete(l.orders, w.holder)

	switch {
	case q.WaiterCount() == 1:
		q.waitList = nil
	case i < q.WaiterCount()/2:
		line := q.waiters()
		copy(line[1:], line[:i])
		line[0] = nil
		l.start++
	default:
		l.waiters = slices.Delete(l.waiters, at, at+1)
	}
}

// Clone returns a copy of the queue that can be modified independently.
func (q *Queue[H]) Clone() Queue[H] {
	c := *q
	c.granted = slices.Clone(q.granted)
	c.index = q.index.clone()
	if q.waitList != nil {
		l := *q.waitList
		l.waiters = slices.Clone(q.waiters())
		l.start = 0
		l.orders = maps.Clone(l.orders)
		for i, w := range l.waiters {
			l.waiters[i] = new(*w)
		}
		c.waitList = &l
	}
	return c
}
