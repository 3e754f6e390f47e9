package queue

import (
	"fmt"
	"slices"
)

// Outcome is the immediate result of a request.
type Outcome uint8

const (
	Refused Outcome = iota // NoQueue was set and the lock is unavailable; nothing changed
	Waiting                // queued; a later call returns the Grant
	Granted
)

func (o Outcome) String() string { return [...]string{"refused", "waiting", "granted"}[o] }

// Request describes a request for a lock or for a conversion.
type Request[H comparable] struct {
	// Holder identifies the requester, whether or not it holds a lock yet. Each Holder can have at
	// most one granted lock and one waiting request in the queue.
	Holder H
	// Mode is the mode requested, NL to EX.
	Mode Mode
	// Flags are the options of the request. Check them with [Flags.Check].
	Flags Flags
	// Intent is set to request an intent on a directory, in mode CR or CW, instead of a lock. The
	// queue counts granted intents but does not record who holds them. Release them with
	// ReleaseIntent.
	//
	// An intent cannot be converted. To strengthen one, request a new intent and then release the
	// old one. Include the old intent in the new request's OwnIntents.
	Intent bool
	// OwnEntries lists locks and waiting requests of the same process that this request may ignore.
	// The queue sees each descriptor as a separate holder, so only the caller knows which ones
	// belong together.
	//
	// For example, an intent on a directory may ignore the process's own lock on that directory. A
	// lock may not ignore the process's other locks on the same resource, because two descriptors
	// exclude each other even within one process.
	//
	// The list must not contain duplicates or Holder itself. The queue copies the list if the
	// request waits.
	OwnEntries []H
	// OwnIntents counts the granted intents that belong to the requesting process: CR in element 0,
	// and CW in element 1. These intents do not block the request.
	OwnIntents [2]uint32
	// MoreOwnIntents, if not nil, returns counts to add to OwnIntents. The queue calls it whenever
	// it checks the request, so all of a process's waiting requests can share counts that keep
	// changing. Call Recheck after the counts increase.
	MoreOwnIntents func() [2]uint32
	// CountsAsConversion queues the request as a conversion, as if its owner already held a lock on
	// the resource.
	CountsAsConversion bool
	// Paused makes the request wait even if it could be granted. See [Queue.SetPaused].
	Paused bool
}

// Grant reports that a waiting request was granted.
type Grant[H comparable] struct {
	Holder H
	// Mode is the holder's mode after the grant. After a conversion, it is the granted mode. After
	// any other request, it is the weakest mode that covers both the granted mode and the holder's
	// previous one. With the flag AltPR or AltCW, the granted mode may be PR or CW instead of the
	// requested mode.
	Mode      Mode
	Intent    bool // the grant is for an intent
	Converted bool // the holder already had a lock here
}

// Queue holds the granted locks and waiting requests of one resource. Methods that can unblock
// waiters return the resulting grants, in order.
//
// A queue grants only modes up to its [Queue.Ceiling]. The ceiling of the zero value is None, so it
// grants nothing; see [New].
type Queue[H comparable] struct {
	granted      []grantedLock[H]  // excludes intents; unordered
	index        *longListIndex[H] // indexes granted; nil while that list is short
	waitList     *waitList[H]      // nil if no request is waiting
	modeCounts   [modeCount]uint32 // granted locks and intents by mode
	intents      [2]uint32         // granted intents only: CR, CW
	grantedModes modeSet           // modes with a count above 0
	// overlappingIntents is the set of intent modes that Check skips when it looks for conflicts. A
	// mode is included if a process might hold such an intent alongside a conflicting lock of its
	// own, which is legal.
	overlappingIntents modeSet
	ceiling            Mode
	maxGrants          uint8 // see SetMaxGrants; 0: no limit
}

// waitList holds a queue's waiting requests. It is allocated only while there are any.
type waitList[H comparable] struct {
	// waiters[start:] holds the conversions, followed by the new requests. The elements are
	// pointers so that shifting them after a removal is cheap.
	waiters       []*waiter[H]
	start         uint32 // index of the first waiter
	yieldedMode   Mode   // see YieldTo
	conversions   uint32 // number of conversions
	owners        ownerCounts
	modeCounts    [modeCount]uint32 // waiters by the mode that they request
	firstOrders   [modeCount]int64  // sort key of the first waiter for each requested mode
	lastOrder     int64
	orders        map[H]int64 // sort key by holder; nil while the list is short
	inlineWaiters [1]*waiter[H]
	firstWaiter   waiter[H] // storage for the initial waiter, to save an allocation
}

// ownerCounts counts the waiters whose process has something else in the same queue: a lock, a
// request or an intent. This lets a scan for such waiters stop early.
type ownerCounts struct {
	withEntries        uint32 // waiters with own entries
	mostEntries        uint32 // upper bound on any waiter's number of own entries
	newRequests        uint32 // non-conversions with own entries or intents
	holdingConversions uint32 // see HasHoldingConversion
}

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
	// replacesMode is set if the granted mode replaces the one already held, as with Convert.
	// Otherwise the two modes are combined, as with Request.
	replacesMode bool
	isPaused     bool // see SetPaused
	// keepsLock is set if the requester may be blocking others with a lock that it holds while it
	// waits. It is set for a conversion from CR or stronger, and for a request with
	// [Request.CountsAsConversion].
	keepsLock    bool
	hasOwner     bool // the request has own entries or intents; see noteOwner
	fixedIntents [2]uint32
	moreIntents  func() [2]uint32
	ownEntries   []H
	order        int64 // sort key; increases toward the back of the queue
}

// indexThreshold is the number of granted locks, or of waiters, above which the queue keeps an
// index instead of searching linearly.
const indexThreshold = 16

// New returns an empty queue. The ceiling argument is the strongest mode that it may grant.
func New[H comparable](ceiling Mode) Queue[H] { return Queue[H]{ceiling: ceiling} }

// Ceiling returns the strongest mode that the queue may grant.
func (q *Queue[H]) Ceiling() Mode { return q.ceiling }

// SetCeiling sets the strongest mode that the queue may grant from now on, and returns the
// resulting grants. Locks that are already granted are not affected.
func (q *Queue[H]) SetCeiling(m Mode) []Grant[H] {
	q.ceiling = m
	return q.grantWaiters()
}

// YieldTo makes new requests give way to a request for mode m that is waiting elsewhere, such as on
// another host. New requests are then granted only in modes that are compatible with m. Conversions
// are not affected. The restriction lasts until None is passed or the queue has no waiters.
//
// Lifting or relaxing the restriction does not by itself grant any requests. Call
// [Queue.SetCeiling] afterwards to recheck all waiters.
func (q *Queue[H]) YieldTo(m Mode) {
	if q.waitList != nil {
		q.waitList.yieldedMode = m
	}
}

// YieldedMode returns the mode of the outside request to which new requests must give way, or None
// if there is no such request. See [Queue.YieldTo].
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

// SetMaxGrants limits the number of grants that any one method call returns; 0 means no limit.
// After a call that reaches the limit, grantable requests may still be waiting. The caller must
// then suspend grants with SetCeiling(None) before making any other call. To get the next batch, it
// calls SetCeiling again with the previous mode.
func (q *Queue[H]) SetMaxGrants(n uint8) { q.maxGrants = n }

// Request requests a lock. It returns Granted, Waiting, or, if NoQueue is set, Refused. With
// Granted, it also returns the mode, which can differ from the requested one if AltPR or AltCW is
// set.
//
// If the holder already has a lock here, Request strengthens it to the weakest mode that covers
// both the old and the requested mode. The holder keeps its lock meanwhile, but waits in line like
// any new request. If it could skip the line, as a conversion does, a host that always holds an
// intent could starve a request for EX.
//
// If OwnEntries or OwnIntents shows that the process holds CR or stronger here through another
// descriptor, the request follows the rules of Convert. It must not wait in line, because the
// requests ahead of it may be waiting for that very lock.
//
// A waiting holder must call Cancel before it calls Request again. Request does not enforce this
// rule, but Check does. TryGrant can still grant NL to a waiting holder.
func (q *Queue[H]) Request(r Request[H]) (Outcome, Mode) {
	w := q.newWaiter(&r)
	return q.grantOrQueue(&w)
}

// TryGrant grants a request if that is possible immediately, and otherwise changes nothing. It
// returns the granted mode and true, or None and false. It allocates only when the list of locks
// must grow.
func (q *Queue[H]) TryGrant(r Request[H]) (Mode, bool) {
	w := q.newWaiter(&r)
	m := q.grantableMode(&w)
	if m == None {
		return None, false
	}
	q.grantLock(&w, m)
	return m, true
}

// RestoreGrant grants a lock unconditionally. It is for carrying over a lock that was already
// granted elsewhere, such as in a queue that this one replaces.
func (q *Queue[H]) RestoreGrant(r Request[H]) {
	w := q.newWaiter(&r)
	q.grantLock(&w, r.Mode)
}

// Convert changes the mode of a granted lock to r.Mode. A mode that the current one covers is
// always granted immediately.
//
// Any other mode is granted immediately if it is compatible with all other granted locks. It goes
// ahead of waiting conversions, unless QueCvt is set. (These are rules 6-5 to 6-7 in Linux's
// fs/dlm/lock.c.) Otherwise the conversion waits in the conversion queue, ahead of new requests,
// and the holder keeps its lock. A fallback mode (AltPR or AltCW) is tried only if it covers the
// current mode.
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

// Promote moves h's waiting conversion to the head of the queue if h's lock blocks an earlier
// conversion. Otherwise neither conversion could ever be granted. Promote reports whether it moved
// h.
//
// Only the first conversion that h blocks is considered. If the two block each other, h is not
// moved, because no order would resolve that deadlock.
//
// The Linux DLM needs no promotion, because it grants a conversion like h's immediately. In lockfs,
// h may first have to wait for a stronger host lock, or for the recall of a cached lock.
//
// Conversions on two hosts can still deadlock if the hosts hold other locks on the file, or use
// QueCvt or HeadQue. One conversion then fails with EDEADLK, as on Linux.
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

// Requeue puts h's waiting request back in line, as if it had just been made. A conversion remains
// one. Requeue grants nothing, so call [Queue.Recheck] or [Queue.SetCeiling] afterward.
func (q *Queue[H]) Requeue(h H) {
	i := q.waiterIndex(h)
	if i < 0 {
		return
	}
	w := *q.waiters()[i]
	q.removeWaiter(i)
	q.insertWaiter(w)
}

// newWaiter builds the waiter for a request, without queuing it.
func (q *Queue[H]) newWaiter(r *Request[H]) waiter[H] {
	w := waiter[H]{
		holder: r.Holder, mode: r.Mode, flags: r.Flags, intent: r.Intent, isPaused: r.Paused, keepsLock: r.CountsAsConversion,
		ownEntries: r.OwnEntries, fixedIntents: r.OwnIntents, moreIntents: r.MoreOwnIntents,
	}
	w.isConversion = r.CountsAsConversion || q.ownerHoldsLock(&w)
	q.mustBeRequestable(&w)
	return w
}

// mustBeRequestable panics if w requests an invalid mode. For an intent, only CR and CW are valid.
func (q *Queue[H]) mustBeRequestable(w *waiter[H]) {
	isInvalidIntent := w.intent && w.mode != CR && w.mode != CW
	if !w.mode.Valid() || isInvalidIntent {
		panic(fmt.Sprintf("queue: %v requests invalid mode %v (intent: %v)", w.holder, w.mode, w.intent))
	}
}

// ownIntents returns how many CR and CW intents belong to the process that made the request w.
// These intents do not block w.
func (w *waiter[H]) ownIntents() [2]uint32 {
	if w.moreIntents == nil {
		return w.fixedIntents
	}
	more := w.moreIntents()
	return [2]uint32{w.fixedIntents[0] + more[0], w.fixedIntents[1] + more[1]}
}

// ownerHoldsLock reports whether w's owner holds CR or stronger on this resource.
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

// grantOrQueue grants w if possible. Otherwise it queues w, or refuses it if NoQueue is set.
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

// Lower downgrades the holder's lock to m; None releases it. It panics if the current mode does not
// cover m, and does nothing if the holder has no lock here. A waiting request or conversion of the
// holder keeps waiting.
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

// Release removes the holder's lock and its waiting request or conversion, if any.
func (q *Queue[H]) Release(h H) []Grant[H] {
	i := q.lockIndex(h)
	j := -1
	if q.WaiterCount() > 0 {
		j = q.waiterIndex(h)
	}

	if i >= 0 {
		q.removeLock(i)
	}
	if j >= 0 {
		q.removeWaiter(j)
	}

	if q.WaiterCount() == 0 || (i < 0 && j < 0) {
		return nil
	}
	return q.grantWaiters()
}

// AddIntent adds one intent in mode CR or CW without checking for conflicts. The caller must know
// that there are none, for example because the process already has an intent that covers m.
func (q *Queue[H]) AddIntent(m Mode) { q.AddIntents(m, 1) }

// AddIntents is like AddIntent, but adds n intents. n must be at least 1.
func (q *Queue[H]) AddIntents(m Mode, n uint32) {
	if q.grantedModes&conflictingModes[m] != 0 {
		q.overlappingIntents |= m.bit()
	}
	q.intents[intentIndex(m)] += n
	q.countGrants(m, n)
}

// ReleaseIntent releases one intent, and panics if there is none. If the intent's owner has a
// request waiting here, the caller must first reduce that request's OwnIntents with SetOwn.
func (q *Queue[H]) ReleaseIntent(m Mode) []Grant[H] { return q.ReleaseIntents(m, 1) }

// ReleaseIntents is like ReleaseIntent, but releases n intents.
func (q *Queue[H]) ReleaseIntents(m Mode, n uint32) []Grant[H] {
	i := intentIndex(m)
	if q.intents[i] < n {
		panic(fmt.Sprintf("queue: release of a %v intent that is not held", m))
	}
	q.intents[i] -= n
	if q.intents[i] == 0 {
		q.overlappingIntents &^= m.bit()
	}
	q.uncountGrants(m, n)
	return q.grantWaiters()
}

// intentIndex maps CR to 0 and CW to 1, the indexes used by the arrays of intent counts.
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

// SetOwn replaces the OwnEntries, OwnIntents and MoreOwnIntents of r.Holder's waiting request with
// those in r. The request keeps its position in the queue. SetOwn does nothing if r.Holder is not
// waiting.
func (q *Queue[H]) SetOwn(r Request[H]) []Grant[H] {
	j := q.waiterIndex(r.Holder)
	if j < 0 {
		return nil
	}
	w := q.waiters()[j]
	w.uncountOwner(&q.waitList.owners)
	w.ownEntries = append(w.ownEntries[:0], r.OwnEntries...)
	w.fixedIntents = r.OwnIntents
	w.moreIntents = r.MoreOwnIntents
	w.noteOwner()
	w.countOwner(&q.waitList.owners)
	if q.grantableModeAt(j) == None {
		return nil // nothing has changed for the other waiters
	}
	return q.grantWaiters()
}

// Recheck grants any waiting requests that have become grantable. Call it after the result of
// [Request.MoreOwnIntents] increases. A request is not blocked by its own intents, so a higher
// count can unblock it.
func (q *Queue[H]) Recheck() []Grant[H] { return q.grantWaiters() }

// SetPaused pauses the waiting requests for which isPaused returns true, and resumes the others. A
// paused request keeps its position in the queue but is not granted. Later requests can overtake it
// if their modes are compatible, because they will not block it.
func (q *Queue[H]) SetPaused(isPaused func(H) bool) []Grant[H] {
	for _, w := range q.waiters() {
		w.isPaused = isPaused(w.holder)
	}
	return q.grantWaiters()
}
