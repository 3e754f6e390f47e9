package queue

import (
	"iter"
	"math"
	"slices"
)

// Entry describes one holder's lock, request, or both.
type Entry[H comparable] struct {
	Holder       H
	Mode         Mode      // granted, or None
	Wanted       Mode      // requested by the waiting request, or None
	Flags        Flags     // of the waiting request, otherwise of the lock
	Place        int       // place among the waiters, from 1; 0 if it does not wait
	Convert      bool      // it waits in the conversion queue
	ReplacesMode bool      // the grant replaces Mode (a conversion); otherwise it joins it
	Intent       bool      // it waits for an intent
	OwnEntries   []H       // as in the waiting request; must not be changed
	OwnIntents   [2]uint32 // as in the waiting request
}

// Blocker describes one thing that blocks a request.
type Blocker[H comparable] struct {
	Holder H    // holder of the lock or request; zero for Intent and Ceiling
	Mode   Mode // granted mode; if Waiting, the mode requested; if Ceiling, the ceiling
	// it waits itself, ahead; it blocks even if compatible, since the queue is first come, first
	// served
	Waiting bool
	Intent  bool   // granted intents of this mode
	Count   uint32 // number of these intents
	Ceiling bool   // the ceiling is too low
}

// GroupMode returns the join of all granted modes, including intents.
func (q *Queue[H]) GroupMode() Mode {
	m := None
	for x := NL; x <= EX; x++ {
		if q.grantedModes&x.bit() != 0 {
			m = Join(m, x)
		}
	}
	return m
}

// HasOverlap reports whether a granted lock or intent of mode m is incompatible with another one
// here, which is then of the same owner.
func (q *Queue[H]) HasOverlap(m Mode) bool {
	conflicts := q.grantedModes & conflictingModes[m]
	if q.modeCounts[m] == 1 {
		conflicts &^= m.bit()
	}
	return conflicts != 0
}

// GrantedMode returns the mode that the holder has, or None.
func (q *Queue[H]) GrantedMode(h H) Mode {
	if i := q.lockIndex(h); i >= 0 {
		return q.granted[i].mode
	}
	return None
}

// WantedMode returns the mode that the holder waits for, or None.
func (q *Queue[H]) WantedMode(h H) Mode {
	if j := q.waiterIndex(h); j >= 0 {
		return q.waiters()[j].mode
	}
	return None
}

// IsConverting reports whether the holder waits among the conversions.
func (q *Queue[H]) IsConverting(h H) bool {
	if q.conversionCount() == 0 {
		return false
	}
	j := q.waiterIndex(h)
	return j >= 0 && j < q.conversionCount()
}

// HasHoldingConversion reports whether a conversion waits whose holder has CR or more, or whose
// owner has other entries or intents here.
func (q *Queue[H]) HasHoldingConversion() bool {
	return q.waitList != nil && q.waitList.owners.holdingConversions > 0
}

// WaitersConflict reports whether the mode that some waiter requests is incompatible with m, or
// with a granted lock or intent. It uses counts, so its cost does not depend on the number of
// waiters.
func (q *Queue[H]) WaitersConflict(m Mode) bool {
	return q.wantedModes()&(conflictingModes[m]|conflictingModes[q.GroupMode()]) != 0
}

// IntentCount returns the number of granted intents of mode CR or CW.
func (q *Queue[H]) IntentCount(m Mode) int { return int(q.intents[intentIndex(m)]) }

// GrantCount returns the number of granted locks and intents of a mode.
func (q *Queue[H]) GrantCount(m Mode) int { return int(q.modeCounts[m]) }

// HolderCount returns the number of listed locks. Intents are not listed.
func (q *Queue[H]) HolderCount() int { return len(q.granted) }

// ConflictCount returns the number of granted locks and intents that are incompatible with m.
func (q *Queue[H]) ConflictCount(m Mode) (n int) {
	for x := NL; x <= EX; x++ {
		if !Compatible(x, m) {
			n += int(q.modeCounts[x])
		}
	}
	return n
}

// WantedCount returns the number of waiters that request m.
func (q *Queue[H]) WantedCount(m Mode) int {
	if q.waitList == nil {
		return 0
	}
	return int(q.waitList.modeCounts[m])
}

// WaiterCount returns the number of waiting requests and conversions.
func (q *Queue[H]) WaiterCount() int {
	if q.waitList == nil {
		return 0
	}
	return len(q.waitList.waiters) - int(q.waitList.start)
}

// Overtakers returns the waiters with own entries, in their order. It may leave out one that has a
// stranger ahead of it, unless it requests NL.
func (q *Queue[H]) Overtakers() iter.Seq[Entry[H]] {
	return func(yield func(Entry[H]) bool) {
		for i, w := range q.waiters() {
			if l := q.waitList; l.owners.withEntries == 0 || !l.canBeOvertaken(i) || len(w.ownEntries) > 0 && !yield(q.entry(i)) {
				return
			}
		}
	}
}

// Empty reports whether nothing is granted, including intents, and nothing waits.
func (q *Queue[H]) Empty() bool { return q.grantedModes == 0 && q.WaiterCount() == 0 }

// Head returns the first waiter, which is the next to be granted.
func (q *Queue[H]) Head() (Entry[H], bool) {
	if q.WaiterCount() == 0 {
		return Entry[H]{}, false
	}
	return q.entry(0), true
}

// WaitingEntry returns the waiting request of a holder, and a number that grows from each waiter to
// the next one. Unlike the place, that number stays the same while the request waits.
func (q *Queue[H]) WaitingEntry(h H) (e Entry[H], order int64, isWaiting bool) {
	j := q.waiterIndex(h)
	if j < 0 {
		return e, 0, false
	}
	return q.entry(j), q.waiters()[j].order, true
}

// entry describes the waiter at index i.
func (q *Queue[H]) entry(i int) Entry[H] {
	w := q.waiters()[i]
	e := Entry[H]{
		Holder: w.holder, Wanted: w.mode, Flags: w.flags, Place: i + 1,
		Convert: w.isConversion, ReplacesMode: w.replacesMode, Intent: w.intent, OwnEntries: w.ownEntries, OwnIntents: w.ownIntents(),
	}
	if j := q.lockIndex(w.holder); j >= 0 {
		e.Mode = q.granted[j].mode
	}
	return e
}

// WaitingEntries returns the waiters in the order in which they will be granted: conversions, then
// new requests.
func (q *Queue[H]) WaitingEntries() iter.Seq[Entry[H]] {
	return func(yield func(Entry[H]) bool) {
		for i := range q.waiters() {
			if !yield(q.entry(i)) {
				return
			}
		}
	}
}

// Holders returns the holders of listed locks. A new lock comes last, and only ever moves toward
// the front. The queue must not change during the iteration.
func (q *Queue[H]) Holders() iter.Seq[H] {
	return func(yield func(H) bool) {
		for i := range q.granted {
			if !yield(q.granted[i].holder) {
				return
			}
		}
	}
}

// HolderAt returns the holder at an index of Holders.
func (q *Queue[H]) HolderAt(i int) H { return q.granted[i].holder }

// ConflictingHolders returns the holders of the listed locks that are incompatible with m. The
// queue must not change during the iteration.
func (q *Queue[H]) ConflictingHolders(m Mode) iter.Seq[H] {
	return func(yield func(H) bool) {
		for g := range q.conflictingLocks(m) {
			if !yield(g.holder) {
				return
			}
		}
	}
}

// All returns every holder once: first those with a lock, with the mode that they wait for, then
// the other waiters in their order. The order is the same on every replica that has made the same
// calls, or was restored from their result. The queue must not change during the iteration.
func (q *Queue[H]) All() iter.Seq[Entry[H]] {
	return func(yield func(Entry[H]) bool) {
		for i := range q.granted {
			g := &q.granted[i]
			e := Entry[H]{Holder: g.holder, Mode: g.mode, Flags: g.flags}
			if j := q.waiterIndex(g.holder); j >= 0 {
				e = q.entry(j)
			}
			if !yield(e) {
				return
			}
		}
		for e := range q.WaitingEntries() {
			if e.Mode == None && !yield(e) {
				return
			}
		}
	}
}

// IsAhead reports whether two holders wait, the first one ahead of the second.
func (q *Queue[H]) IsAhead(first, second H) bool {
	i := q.waiterIndex(first)
	return i >= 0 && i < q.waiterIndex(second)
}

// isBlockedBy reports whether the granted mode m conflicts with the mode that w requests.
func (w *waiter[H]) isBlockedBy(had, m Mode) bool {
	return !compatibleModes[w.resultingMode(had, w.mode)][m]
}

// Blockers returns what blocks a waiting request in the mode it requests: the ceiling, incompatible
// locks and intents, and all waiters ahead of it. Its own entries do not count. It returns nothing
// if the holder does not wait. A paused request counts as blocked by the ceiling.
func (q *Queue[H]) Blockers(h H) iter.Seq[Blocker[H]] {
	return func(yield func(Blocker[H]) bool) {
		if j := q.waiterIndex(h); j >= 0 {
			line := q.waiters()
			q.yieldBlockers(line[j], line[:j], yield)
		}
	}
}

// BlockersOf returns what would block a request that has not been made; convert makes it a
// conversion. It returns nothing if the request would be granted at once.
func (q *Queue[H]) BlockersOf(r Request[H], convert bool) iter.Seq[Blocker[H]] {
	return func(yield func(Blocker[H]) bool) {
		w := q.newWaiter(&r)
		w.replacesMode, w.isConversion = convert, w.isConversion || convert
		if q.grantableMode(&w) == None {
			q.yieldBlockers(&w, q.waiters()[:q.insertionIndex(&w)], yield)
		}
	}
}

// yieldBlockers yields what blocks w, behind the waiters ahead.
func (q *Queue[H]) yieldBlockers(w *waiter[H], ahead []*waiter[H], yield func(Blocker[H]) bool) {
	had := q.heldMode(w)
	mode := w.resultingMode(had, w.mode)
	isAboveCeiling := w.isPaused || !q.ceilingFor(w).Covers(mode)
	if isAboveCeiling && !yield(Blocker[H]{Mode: q.ceilingFor(w), Ceiling: true}) {
		return
	}
	own := ownEntrySet[H]{list: w.ownEntries}
	for g := range q.conflictingLocks(mode) {
		if g.holder != w.holder && !own.has(g.holder) && !yield(Blocker[H]{Holder: g.holder, Mode: g.mode}) {
			return
		}
	}
	for i, n := range q.intents {
		n -= min(n, w.ownIntents()[i])
		if m := CR + Mode(i); n > 0 && w.isBlockedBy(had, m) && !yield(Blocker[H]{Mode: m, Intent: true, Count: n}) {
			return
		}
	}
	for i := range ahead {
		a := ahead[i]
		if w.mode != NL && !own.has(a.holder) &&
			!yield(Blocker[H]{Holder: a.holder, Mode: a.mode, Waiting: true}) {
			return
		}
	}
}

// ownEntrySet looks holders up among the own entries of a request. It builds a map once it has been
// asked often.
type ownEntrySet[H comparable] struct {
	list    []H
	lookups int
	index   map[H]bool
}

func (s *ownEntrySet[H]) has(h H) bool {
	s.lookups++
	if min(s.lookups, len(s.list)) <= indexThreshold {
		return slices.Contains(s.list, h)
	}
	if s.index == nil {
		s.index = make(map[H]bool, len(s.list))
		for _, o := range s.list {
			s.index[o] = true
		}
	}
	return s.index[h]
}

// FirstWaiterFor returns the first waiter that requests m.
func (q *Queue[H]) FirstWaiterFor(m Mode) (h H, ok bool) {
	if q.WantedCount(m) == 0 {
		return h, false
	}
	return q.waiters()[q.indexOfOrder(q.waitList.firstOrders[m])].holder, true
}

// HasConflictAhead reports whether a waiter has one ahead of it whose mode is incompatible with its
// own, and has no entries of its owner here. It takes no look at the other waiters.
func (q *Queue[H]) HasConflictAhead(h H) bool {
	j := q.waiterIndex(h)
	if j < 0 {
		return false
	}
	w := q.waiters()[j]
	return len(w.ownEntries) == 0 && q.conflictsAhead(w, w.mode)
}

// conflictsAhead reports whether a waiter ahead of w requests a mode that is incompatible with m.
func (q *Queue[H]) conflictsAhead(w *waiter[H], m Mode) bool {
	return q.firstConflictingOrder(m) < w.order
}

// firstConflictingOrder returns the order of the first waiter that requests a mode which is
// incompatible with m. If there is none, it returns an order behind all waiters.
func (q *Queue[H]) firstConflictingOrder(m Mode) int64 {
	first := int64(math.MaxInt64)
	for x := NL; x <= EX; x++ {
		if q.WantedCount(x) > 0 && !Compatible(x, m) {
			first = min(first, q.waitList.firstOrders[x])
		}
	}
	return first
}

// BlockedBy returns the waiting requests that conflict with the holder's granted lock, in their
// order. The holder gets a blocking notice for them.
func (q *Queue[H]) BlockedBy(h H) iter.Seq[H] { return q.filterWaiters(q.blockedByLock(h)) }

// FirstBlockedBy returns the first request among BlockedBy in each mode that conflicts with the
// lock.
func (q *Queue[H]) FirstBlockedBy(h H) []H { return q.firstOfEachMode(q.blockedByLock(h)) }

// blockedByLock returns the granted mode of a holder, and a test for the waiters that it blocks.
func (q *Queue[H]) blockedByLock(h H) (Mode, func(*waiter[H]) bool) {
	m := q.GrantedMode(h)
	return m, func(w *waiter[H]) bool {
		return m != None && w.holder != h && w.isBlockedBy(q.heldMode(w), m) && !slices.Contains(w.ownEntries, h)
	}
}

// BlockedByMode returns the waiting requests that conflict with a granted mode, in their order,
// whichever holder has it.
func (q *Queue[H]) BlockedByMode(m Mode) iter.Seq[H] {
	return q.filterWaiters(m, func(w *waiter[H]) bool { return w.isBlockedBy(q.heldMode(w), m) })
}

// FirstBlockedByIntents returns the first waiting request in each mode that conflicts with granted
// intents of mode CR or CW. It leaves out a request whose owner has all these intents.
func (q *Queue[H]) FirstBlockedByIntents(m Mode) []H {
	i := intentIndex(m)
	return q.firstOfEachMode(m, func(w *waiter[H]) bool { return q.intents[i] > w.ownIntents()[i] && w.isBlockedBy(q.heldMode(w), m) })
}

// filterWaiters returns the holders of the waiters that match. Only one that a granted lock or
// intent in mode m blocks may match.
func (q *Queue[H]) filterWaiters(m Mode, by func(*waiter[H]) bool) iter.Seq[H] {
	return func(yield func(H) bool) {
		if q.wantedModes()&conflictingModes[m] == 0 && !q.HasOverlap(m) {
			return
		}
		for _, w := range q.waiters() {
			if by(w) && !yield(w.holder) {
				return
			}
		}
	}
}

// firstOfEachMode returns the first waiter that matches in each mode that conflicts with m, in
// their order. It begins at the first waiter of each mode: a grant must not pass all those that it
// does not block.
func (q *Queue[H]) firstOfEachMode(m Mode, by func(*waiter[H]) bool) (holders []H) {
	line, modes := q.waiters(), q.wantedModes()&conflictingModes[m]
	found := make([]int, 0, modeCount)
	for mode := NL; mode <= EX; mode++ {
		if modes&mode.bit() == 0 {
			continue
		}
		for i, left := q.indexOfOrder(q.waitList.firstOrders[mode]), q.WantedCount(mode); left > 0; i++ {
			if line[i].mode != mode {
				continue
			}
			left--
			if by(line[i]) {
				found = append(found, i)
				break
			}
		}
	}
	slices.Sort(found)
	for _, i := range found {
		holders = append(holders, line[i].holder)
	}
	return holders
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
