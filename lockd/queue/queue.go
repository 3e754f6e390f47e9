package queue

import (
	"fmt"
	"slices"
)

type Outcome uint8

const (
	Refused Outcome = iota // not available at once, and NoQueue was set; nothing has changed
	Waiting                // queued; a later call returns the Grant
	Granted
)

// String returns the outcome in small letters.
func (o Outcome) String() string { return [...]string{"refused", "waiting", "granted"}[o] }

// Request describes a request for a lock or for a conversion.
type Request[H comparable] struct {
	// Holder identifies the requester. A holder has one entry in the queue.
	Holder H
	// Mode is the mode requested, NL to EX.
	Mode Mode
	// Flags are the options of the request. Check them with [Flags.Check].
	Flags Flags
	// Intent marks an intent (mode CR or CW). A granted intent is counted by mode and not listed;
	// ReleaseIntent releases it. To strengthen an intent, request the other mode with the old
	// intent in OwnIntents, then release the old one.
	Intent bool
	// OwnEntries are entries of the same owner, granted or waiting, that never block this request.
	// They contain no entry twice, and not Holder. The queue copies the list if the request waits.
	// It exempts all of them without a check. So the caller decides: it names the owner's lock for
	// an intent below it, say, but not another lock on the same resource, since two descriptors of
	// one process exclude each other like any two.
	OwnEntries []H
	// OwnIntents are the numbers of granted CR and CW intents that belong to the same owner and do
	// not block this request.
	OwnIntents [2]uint32
	// MoreOwnIntents returns further ones; it may be nil. The queue asks each time, so many waiting
	// requests can share one count. The caller calls Recheck when the result has grown.
	MoreOwnIntents func() [2]uint32
	// IsOfHolder lets the request count as a conversion, like one whose owner holds a lock here.
	CountsAsConversion bool
	// Paused makes the request wait even if it could be granted, see [Queue.SetPaused].
	Paused bool
}

// Grant reports that a waiting request was granted.
type Grant[H comparable] struct {
	Holder H
	// the mode held: the one requested, an alternate, or its join with the mode held before
	Mode      Mode
	Intent    bool // an intent, which is counted and not listed
	Converted bool // it replaces a lock that the holder had here
}

// Queue contains the locks and requests of one resource. The zero value has the ceiling None and
// grants nothing; see [New]. Methods that release something return the grants that this made
// possible, in their order.
type Queue[H comparable] struct {
	granted      []grantedLock[H]  // listed locks, in no particular order
	index        *longListIndex[H] // of granted; nil for a short list
	waitList     *waitList[H]      // nil: no request waits
	modeCounts   [modeCount]uint32 // granted locks and intents by mode
	intents      [2]uint32         // those of them that are intents: CR, CW
	grantedModes modeSet           // modes with a count above 0
	// modes of intents that may overlap locks of their own owner (for Check)
	overlappingIntents modeSet
	ceiling            Mode
	maxGrants          uint8 // see SetMaxGrants; 0: no limit
}

// waitList is the list of waiting requests.
type waitList[H comparable] struct {
	// from start on: first conversions, then new requests; pointers, since a removal moves many
	waiters       []*waiter[H]
	start         uint32 // entries before it are free
	yieldedMode   Mode   // see YieldTo
	conversions   uint32 // number of conversions
	owners        ownerCounts
	modeCounts    [modeCount]uint32 // waiters by the mode that they request
	firstOrders   [modeCount]int64  // of the first waiter for each mode that has one
	lastOrder     int64
	orders        map[H]int64 // holder → order of its waiter; nil for a short list
	inlineWaiters [1]*waiter[H]
	firstWaiter   waiter[H] // the one that began the list, so that it needs no allocation of its own
}

// ownerCounts describes the waiters whose owners have other entries or intents in the queue. It
// bounds how far a search for such a waiter must go.
type ownerCounts struct {
	withEntries        uint32 // waiters with own entries
	mostEntries        uint32 // none of them has more
	newRequests        uint32 // waiters with own entries or intents that are no conversions
	holdingConversions uint32 // see HasHoldingConversion
}

// grantedLock is a granted lock.
type grantedLock[H comparable] struct {
	holder      H
	mode        Mode
	overlapsOwn bool // granted despite a conflicting lock of its owner (for Check)
	flags       Flags
}

// waiter is a waiting request.
type waiter[H comparable] struct {
	holder       H
	mode         Mode
	flags        Flags
	intent       bool
	isConversion bool // in the conversion queue
	// a grant replaces the granted mode (Convert); otherwise it joins it (Request)
	replacesMode bool
	isPaused     bool // see SetPaused
	keepsLock    bool // the holder had CR or more when its conversion began to wait, or IsOfHolder
	hasOwner     bool // its owner had other entries or intents here when they were set
	fixedIntents [2]uint32
	moreIntents  func() [2]uint32
	ownEntries   []H
	order        int64 // grows from each waiter to the next one
}

// indexThreshold is the number of granted locks, or of waiters, above which the queue keeps an index.
const indexThreshold = 16

// New returns an empty queue with the given ceiling.
func New[H comparable](ceiling Mode) Queue[H] { return Queue[H]{ceiling: ceiling} }

// Ceiling returns the strongest mode that the queue may grant.
func (q *Queue[H]) Ceiling() Mode { return q.ceiling }

// SetCeiling sets the ceiling for later grants. Locks that are granted stay.
func (q *Queue[H]) SetCeiling(m Mode) []Grant[H] {
	q.ceiling = m
	return q.grantWaiters()
}

// YieldTo tells the queue of a request elsewhere that comes after the conversions and before the
// new requests; None: there is none. The caller calls SetCeiling next, which returns the grants.
// The queue forgets the mode when no request waits.
func (q *Queue[H]) YieldTo(m Mode) {
	if q.waitList != nil {
		q.waitList.yieldedMode = m
	}
}

// YieldedMode returns the mode of YieldTo.
func (q *Queue[H]) YieldedMode() Mode {
	if q.waitList == nil {
		return None
	}
	return q.waitList.yieldedMode
}

// ceilingFor returns the strongest mode that w may be granted.
func (q *Queue[H]) ceilingFor(w *waiter[H]) Mode {
	if m := q.YieldedMode(); m != None && !w.isConversion {
		return Meet(q.ceiling, m.StrongestCompatible())
	}
	return q.ceiling
}

// SetMaxGrants limits the grants that one call returns. After a call that has returned so many,
// grantable requests may still wait. The caller then lowers the ceiling to None before any other
// call, and raises it again when it wants the next grants.
func (q *Queue[H]) SetMaxGrants(n uint8) { q.maxGrants = n }

// Request requests a lock. It returns Granted with the mode (an alternate one if AltPR or AltCW was
// needed), Waiting, or Refused if NoQueue is set.
//
// A holder that has a lock here requests a stronger one by this: it waits in the wait queue like a
// new request, keeps its lock meanwhile, and the grant joins both modes. So a host that always
// holds an intent does not overtake a request for EX forever.
//
// If the owner of the request has a lock of CR or more here, by OwnEntries or OwnIntents, the
// request counts as a conversion of that lock and follows the rules of Convert. The requests ahead
// may be waiting for that very lock.
//
// A holder must not call Request while it waits here, but Cancel first. Only Check detects this.
// TryGrant may grant it NL during its wait.
func (q *Queue[H]) Request(r Request[H]) (Outcome, Mode) {
	w := q.newWaiter(&r)
	return q.grantOrQueue(&w)
}

// TryGrant grants a request at once, or changes nothing. It returns the mode and whether it was
// granted. It allocates only when the queue holds more locks than ever before.
func (q *Queue[H]) TryGrant(r Request[H]) (Mode, bool) {
	w := q.newWaiter(&r)
	m := q.grantableMode(&w)
	if m == None {
		return None, false
	}
	q.grantLock(&w, m)
	return m, true
}

// RestoreGrant grants a lock without any check: it was granted in another queue, which this one
// replaces.
func (q *Queue[H]) RestoreGrant(r Request[H]) {
	w := q.newWaiter(&r)
	q.grantLock(&w, r.Mode)
}

// Convert changes the mode of a granted lock to r.Mode. A mode that the present one covers is
// granted at once. So is any other mode that is compatible with all other granted locks, even while
// conversions wait, unless QueCvt is set (fs/dlm/lock.c, 6-5 to 6-7). Otherwise the conversion
// waits in the conversion queue, ahead of new requests, and the holder keeps its lock. An alternate
// mode is tried only if it covers the present one.
//
// Convert panics if the holder has no lock here. The holder must not be waiting.
func (q *Queue[H]) Convert(r Request[H]) (Outcome, Mode, []Grant[H]) {
	had := q.GrantedMode(r.Holder)
	if had == None || r.Intent {
		panic(fmt.Sprintf("queue: convert %v to %v: no lock to convert", r.Holder, r.Mode))
	}
	w := q.newWaiter(&r)
	w.replacesMode, w.isConversion = true, true
	out, m := q.grantOrQueue(&w)
	if out != Granted || m.Covers(had) {
		return out, m, nil
	}
	return out, m, q.grantWaiters()
}

// Promote moves the holder's waiting conversion to the head of the queue if the holder's lock
// blocks a conversion ahead of it, and reports whether it did. Neither could ever be granted
// otherwise. Only the first such conversion counts. If its lock blocks the holder's conversion too,
// the order stays, since no order ends that deadlock.
//
// Linux has no such rule. It is needed here because a conversion may have to wait where Linux
// grants it at once: for the ceiling, or for a lock that another host has only cached.
//
// Between two hosts a promotion can fail if they have further locks of the file, or with the flags
// QUECVT and HEADQUE. One of the two conversions then gets EDEADLK, as on Linux.
func (q *Queue[H]) Promote(h H) (grants []Grant[H], isMoved bool) {
	i := q.waiterIndex(h)
	if i <= 0 || !q.waiters()[i].replacesMode {
		return nil, false
	}
	w, had := *q.waiters()[i], q.GrantedMode(h)
	first := q.firstConflictingOrder(had)
	if first >= w.order {
		return nil, false
	}
	blocked := q.waiters()[q.indexOfOrder(first)]
	if !blocked.isBlockedInAllModes(q.heldMode(blocked), had) || slices.Contains(blocked.ownEntries, h) ||
		q.blockingModes(blocked)&conflictingModes[w.mode] != 0 {
		return nil, false
	}
	q.removeWaiter(i)
	w.flags |= HeadQue
	q.insertWaiter(w)
	return q.grantWaiters(), true
}

// newWaiter returns the entry under which a request would wait.
func (q *Queue[H]) newWaiter(r *Request[H]) waiter[H] {
	w := waiter[H]{
		holder: r.Holder, mode: r.Mode, flags: r.Flags, intent: r.Intent, isPaused: r.Paused, keepsLock: r.CountsAsConversion,
		ownEntries: r.OwnEntries, fixedIntents: r.OwnIntents, moreIntents: r.MoreOwnIntents,
	}
	w.isConversion = r.CountsAsConversion || q.ownerHoldsLock(&w)
	q.mustBeRequestable(&w)
	return w
}

// mustBeRequestable panics if w requests a mode that does not exist.
func (q *Queue[H]) mustBeRequestable(w *waiter[H]) {
	if !w.mode.Valid() || w.intent && w.mode != CR && w.mode != CW {
		panic(fmt.Sprintf("queue: %v asks for mode %v (an intent: %v)", w.holder, w.mode, w.intent))
	}
}

// ownIntents returns the numbers of CR and CW intents that do not block w.
func (w *waiter[H]) ownIntents() [2]uint32 {
	if w.moreIntents == nil {
		return w.fixedIntents
	}
	more := w.moreIntents()
	return [2]uint32{w.fixedIntents[0] + more[0], w.fixedIntents[1] + more[1]}
}

// ownerHoldsLock reports whether the owner of w has a lock of CR or more here.
func (q *Queue[H]) ownerHoldsLock(w *waiter[H]) bool {
	if w.ownIntents() != [2]uint32{} {
		return true
	}
	for _, h := range w.ownEntries {
		if q.GrantedMode(h) >= CR {
			return true
		}
	}
	return false
}

// grantOrQueue grants w, queues it or refuses it.
func (q *Queue[H]) grantOrQueue(w *waiter[H]) (Outcome, Mode) {
	if m := q.grantableMode(w); m != None {
		q.grantLock(w, m)
		return Granted, m
	}
	if w.flags&NoQueue != 0 {
		return Refused, None
	}
	w.ownEntries = slices.Clone(w.ownEntries)
	q.insertWaiter(*w)
	return Waiting, None
}

// Lower lowers a granted lock to m. It panics if the present mode does not cover m. None releases
// the lock. A waiting request or conversion of the holder goes on waiting. Lower does nothing if
// the holder has no lock here.
func (q *Queue[H]) Lower(h H, m Mode) []Grant[H] {
	i := q.lockIndex(h)
	if i < 0 {
		return nil
	}
	had := q.granted[i].mode
	if !had.Covers(m) {
		panic(fmt.Sprintf("queue: lower %v from %v to %v", h, had, m))
	}
	if had == m {
		return nil
	}
	if m == None {
		q.removeLock(i)
	} else {
		q.setMode(i, m)
	}
	return q.grantWaiters()
}

// Release removes the holder's lock, and its waiting request or conversion. It does nothing if
// there is none of these.
func (q *Queue[H]) Release(h H) []Grant[H] {
	i, j := q.lockIndex(h), -1
	if q.WaiterCount() > 0 {
		j = q.waiterIndex(h)
	}
	if i >= 0 {
		q.removeLock(i)
	}
	if j >= 0 {
		q.removeWaiter(j)
	}
	if q.WaiterCount() == 0 || i < 0 && j < 0 {
		return nil
	}
	return q.grantWaiters()
}

// AddIntent counts one more intent (CR or CW) without any check: its owner already has an intent
// that covers it.
func (q *Queue[H]) AddIntent(m Mode) { q.AddIntents(m, 1) }

// AddIntents is AddIntent for n intents, at least one.
func (q *Queue[H]) AddIntents(m Mode, n uint32) {
	if q.grantedModes&conflictingModes[m] != 0 {
		q.overlappingIntents |= m.bit()
	}
	q.intents[intentIndex(m)] += n
	q.countGrants(m, n)
}

// ReleaseIntent releases one intent. It panics if there is none. If the owner of the intent waits
// here itself, the caller first lowers its OwnIntents with SetOwn.
func (q *Queue[H]) ReleaseIntent(m Mode) []Grant[H] { return q.ReleaseIntents(m, 1) }

// ReleaseIntents is ReleaseIntent for n intents.
func (q *Queue[H]) ReleaseIntents(m Mode, n uint32) []Grant[H] {
	i := intentIndex(m)
	if q.intents[i] < n {
		panic(fmt.Sprintf("queue: release of an intent %v that nobody has", m))
	}
	q.intents[i] -= n
	if q.intents[i] == 0 {
		q.overlappingIntents &^= m.bit()
	}
	q.uncountGrants(m, n)
	return q.grantWaiters()
}

// intentIndex returns the index of an intent's mode in a pair of counts.
func intentIndex(m Mode) int {
	if m != CR && m != CW {
		panic("queue: no intent has mode " + m.String())
	}
	return int(m - CR)
}

// Cancel withdraws the holder's waiting request or conversion, and reports whether there was one. A
// granted lock stays.
func (q *Queue[H]) Cancel(h H) ([]Grant[H], bool) {
	j := q.waiterIndex(h)
	if j < 0 {
		return nil, false
	}
	q.removeWaiter(j)
	return q.grantWaiters(), true
}

// SetOwn replaces the own entries and intents of a waiting request, which keeps its place. It does
// nothing if the holder does not wait.
func (q *Queue[H]) SetOwn(r Request[H]) []Grant[H] {
	j := q.waiterIndex(r.Holder)
	if j < 0 {
		return nil
	}
	w := q.waiters()[j]
	w.uncountOwner(&q.waitList.owners)
	w.ownEntries, w.fixedIntents, w.moreIntents = append(w.ownEntries[:0], r.OwnEntries...), r.OwnIntents, r.MoreOwnIntents
	w.noteOwner()
	w.countOwner(&q.waitList.owners)
	if q.grantableModeAt(j) == None {
		return nil // nothing has changed for the other waiters
	}
	return q.grantWaiters()
}

// Recheck grants the requests that more own intents have made grantable.
func (q *Queue[H]) Recheck() []Grant[H] { return q.grantWaiters() }

// SetPaused pauses the waiting requests for which isPaused returns true, and resumes the others. A
// paused request keeps its place and is not granted. Compatible requests overtake it, since they
// would be granted together with it.
func (q *Queue[H]) SetPaused(isPaused func(H) bool) []Grant[H] {
	for _, w := range q.waiters() {
		w.isPaused = isPaused(w.holder)
	}
	return q.grantWaiters()
}
