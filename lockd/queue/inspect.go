package queue

import (
	"iter"
	"math"
	"slices"
)

// Entry describes one holder's lock, request, or both.
type Entry[H comparable] struct {
	Holder       H
	Mode         Mode      // granted mode, or None
	Wanted       Mode      // mode of the waiting request, or None
	Flags        Flags     // flags of the waiting request if any, otherwise of the lock
	Place        int       // 1-based position among the waiters; 0 if not waiting
	Convert      bool      // the request is in the conversion queue
	ReplacesMode bool      // the grant replaces Mode (a conversion) instead of being joined with it
	Intent       bool      // the request is for an intent
	OwnEntries   []H       // see Request.OwnEntries; read-only
	OwnIntents   [2]uint32 // see Request.OwnIntents
}

// Blocker describes one thing that blocks a request.
type Blocker[H comparable] struct {
	Holder H    // holder of the lock or request; zero for Intent and Ceiling
	Mode   Mode // granted mode; if Waiting, the mode requested; if Ceiling, the ceiling
	// Waiting means that the blocker is a request earlier in the queue. It blocks even if its mode
	// is compatible, because the queue is first come, first served.
	Waiting bool
	Intent  bool   // the blocker is the granted intents in Mode
	Count   uint32 // number of such intents
	Ceiling bool   // the ceiling is too low
}

// GroupMode returns the weakest mode that covers all granted locks and intents.
func (q *Queue[H]) GroupMode() Mode {
	m := None
	for x := NL; x <= EX; x++ {
		if q.grantedModes&x.bit() != 0 {
			m = Join(m, x)
		}
	}
	return m
}

// HasOverlap reports whether mode m, which has been granted, conflicts with another granted lock or
// intent. This can happen only within one process, which may be exempt from its own locks and
// intents; see [Request.OwnEntries].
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

// IsConverting reports whether the holder is waiting in the conversion queue.
func (q *Queue[H]) IsConverting(h H) bool {
	if q.conversionCount() == 0 {
		return false
	}
	j := q.waiterIndex(h)
	return j >= 0 && j < q.conversionCount()
}

// HasHoldingConversion reports whether any waiting conversion comes from a process that may be
// blocking others. A process may do so through the lock that it is converting, unless that lock is
// NL. It may also do so through its other locks, requests or intents in this queue.
func (q *Queue[H]) HasHoldingConversion() bool {
	return q.waitList != nil && q.waitList.owners.holdingConversions > 0
}

// WaitersConflict reports whether any waiter conflicts with mode m or with a mode that is already
// granted. Its cost does not depend on the number of waiters.
func (q *Queue[H]) WaitersConflict(m Mode) bool {
	return q.wantedModes()&(conflictingModes[m]|conflictingModes[q.GroupMode()]) != 0
}

// IntentCount returns the number of granted intents of mode CR or CW.
func (q *Queue[H]) IntentCount(m Mode) int { return int(q.intents[intentIndex(m)]) }

// GrantCount returns the number of granted locks and intents of a mode.
func (q *Queue[H]) GrantCount(m Mode) int { return int(q.modeCounts[m]) }

// HolderCount returns the number of granted locks, excluding intents.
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

// Overtakers yields, in queue order, the waiters that might skip ahead of requests from their own
// process. See [Request.OwnEntries].
//
// It may omit a waiter that is stuck behind another process's request. A request for NL is never
// stuck in this way.
func (q *Queue[H]) Overtakers() iter.Seq[Entry[H]] {
	return func(yield func(Entry[H]) bool) {
		for i, w := range q.waiters() {
			if l := q.waitList; l.owners.withEntries == 0 || !l.canBeOvertaken(i) {
				return
			}
			if len(w.ownEntries) > 0 && !yield(q.entry(i)) {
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

// WaitingEntry returns a holder's waiting request and its sort key, which increases from the front
// of the queue to the back. Unlike Entry.Place, the key does not change while the request waits.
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

// Holders yields the holders of granted locks, excluding intents. The queue must not change during
// the iteration.
//
// From one call to the next, a holder can move only toward the front, and new holders are added at
// the end. A caller that reads only the first few holders therefore keeps seeing them until they
// release their locks.
func (q *Queue[H]) Holders() iter.Seq[H] {
	return func(yield func(H) bool) {
		for i := range q.granted {
			if !yield(q.granted[i].holder) {
				return
			}
		}
	}
}

// HolderAt returns the i-th holder in the order of [Queue.Holders].
func (q *Queue[H]) HolderAt(i int) H { return q.granted[i].holder }

// ConflictingHolders yields the holders of the granted locks that are incompatible with m,
// excluding intents. The queue must not change during the iteration.
func (q *Queue[H]) ConflictingHolders(m Mode) iter.Seq[H] {
	return func(yield func(H) bool) {
		for g := range q.conflictingLocks(m) {
			if !yield(g.holder) {
				return
			}
		}
	}
}

// All yields one entry for each requester that holds a lock or is waiting. Those with a granted
// lock come first, and their entries include any pending request. The remaining waiters follow in
// queue order.
//
// Replicas that have made the same calls yield the same order, and so does a queue that was
// restored from one of them. The queue must not change during the iteration.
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

// IsAhead reports whether both holders are waiting, with the first one ahead of the second.
func (q *Queue[H]) IsAhead(first, second H) bool {
	i := q.waiterIndex(first)
	return i >= 0 && i < q.waiterIndex(second)
}

// isBlockedBy reports whether another holder's lock in mode m blocks w. The had parameter is the
// requester's current mode; see resultingMode.
func (w *waiter[H]) isBlockedBy(had, m Mode) bool {
	return !compatibleModes[w.resultingMode(had, w.mode)][m]
}

// Blockers yields everything that keeps h's waiting request from being granted in its requested
// mode. A blocker is an incompatible lock or intent, any waiter ahead of the request, or the
// ceiling, which is the strongest mode that the queue may grant. A request that is held back by
// [Queue.SetPaused] is reported as blocked by the ceiling.
//
// Blockers omits the locks and requests listed in [Request.OwnEntries]. It yields nothing if h is
// not waiting.
func (q *Queue[H]) Blockers(h H) iter.Seq[Blocker[H]] {
	return func(yield func(Blocker[H]) bool) {
		if j := q.waiterIndex(h); j >= 0 {
			line := q.waiters()
			q.yieldBlockers(line[j], line[:j], yield)
		}
	}
}

// BlockersOf yields everything that would block the request r if it were made now. If convert is
// set, r is treated as a conversion. BlockersOf yields nothing if r would be granted immediately.
func (q *Queue[H]) BlockersOf(r Request[H], convert bool) iter.Seq[Blocker[H]] {
	return func(yield func(Blocker[H]) bool) {
		w := q.newWaiter(&r)
		w.replacesMode, w.isConversion = convert, w.isConversion || convert
		if q.grantableMode(&w) == None {
			q.yieldBlockers(&w, q.waiters()[:q.insertionIndex(&w)], yield)
		}
	}
}

// yieldBlockers yields the blockers of w, given the waiters ahead of it.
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

// ownEntrySet speeds up lookups in [Request.OwnEntries]. Lookups scan the slice at first, and
// switch to a map if the slice is long and is searched repeatedly.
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

// HasConflictAhead reports whether h is waiting behind a request for an incompatible mode. It does
// not scan the queue, so it cannot tell whether that request is from h's own process and can be
// ignored. It therefore returns false whenever h's request has a non-empty [Request.OwnEntries].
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

// firstConflictingOrder returns the sort key of the first waiter whose mode is incompatible with m,
// or math.MaxInt64 if there is none.
func (q *Queue[H]) firstConflictingOrder(m Mode) int64 {
	first := int64(math.MaxInt64)
	for x := NL; x <= EX; x++ {
		if q.WantedCount(x) > 0 && !Compatible(x, m) {
			first = min(first, q.waitList.firstOrders[x])
		}
	}
	return first
}

// BlockedBy yields, in queue order, the waiters that conflict with the holder's granted lock. These
// are the requests for which the holder gets a blocking notice.
func (q *Queue[H]) BlockedBy(h H) iter.Seq[H] { return q.filterWaiters(q.blockedByLock(h)) }

// FirstBlockedBy is like [Queue.BlockedBy], but returns only the first waiter for each requested
// mode.
func (q *Queue[H]) FirstBlockedBy(h H) []H { return q.firstOfEachMode(q.blockedByLock(h)) }

// blockedByLock returns the mode of h's lock, and a function that reports whether that lock blocks
// a waiter.
func (q *Queue[H]) blockedByLock(h H) (Mode, func(*waiter[H]) bool) {
	m := q.GrantedMode(h)
	return m, func(w *waiter[H]) bool {
		if m == None || w.holder == h {
			return false
		}
		return w.isBlockedBy(q.heldMode(w), m) && !slices.Contains(w.ownEntries, h)
	}
}

// BlockedByMode yields, in queue order, the waiters that a lock in mode m would block, regardless
// of who holds it.
func (q *Queue[H]) BlockedByMode(m Mode) iter.Seq[H] {
	return q.filterWaiters(m, func(w *waiter[H]) bool { return w.isBlockedBy(q.heldMode(w), m) })
}

// FirstBlockedByIntents finds the waiters that are blocked by intents in mode m, which is CR or CW.
// It returns only the first such waiter for each requested mode. A waiter is not blocked by its own
// intents; see [Request.OwnIntents].
func (q *Queue[H]) FirstBlockedByIntents(m Mode) []H {
	i := intentIndex(m)
	return q.firstOfEachMode(m, func(w *waiter[H]) bool { return q.intents[i] > w.ownIntents()[i] && w.isBlockedBy(q.heldMode(w), m) })
}

// filterWaiters yields the waiters that match a predicate. The predicate must match only waiters
// that are blocked by mode m, because the scan is skipped if there can be none.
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

// firstOfEachMode returns the first matching waiter for each requested mode, in queue order. It
// considers only modes that conflict with m. Each search starts at the first request for its mode,
// so earlier requests for other modes cost nothing.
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

// isBlockedInAllModes reports whether another holder's lock in mode m blocks every mode that w
// would accept. This includes PR or CW if w's flags allow them as fallbacks. The had parameter is
// the requester's current mode.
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

// blockingModes returns the modes that w's process keeps holding in this queue while w waits. It
// covers the lock being converted, and the process's other locks and intents. It ignores locks that
// are excluded from deadlock detection (NoDlckBlk).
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
