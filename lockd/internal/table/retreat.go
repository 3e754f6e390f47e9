package table

import (
	"fmt"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A waiting request has intents on the directories that it has passed. These intents block later
// requests, which is fair. But they must not cause a deadlock, as they would here:
//
//	P holds db/x, Q waits for db/x and so has CW on db, P requests EX on db
//
// Q waits for P's lock, and P waits for Q's intent. P already has an intent on db, so its request
// counts as a conversion, which goes ahead of all new requests. Therefore Q retreats: it gives up
// its intent and its place below db, and waits at db, as the first of the new requests. Q also
// retreats if P is on another host and Q's intent blocks the recall of db, but only after the
// cohort has ended.

// wouldRetreat reports whether a waiting request would retreat to make way for a conversion on the
// directory r. A request retreats by giving up its intents on r and below, and waiting in r's queue
// instead. A nil conversion stands for a request from another host.
//
// A request does not retreat in any of these cases:
//
//   - The conversion belongs to the same process.
//   - The request converts a lock that already has an intent on r.
//   - The request's process already holds a lock on r, or a lock with an intent on r. For an
//     exception, see retreat_tasks.go.
func (t *Table) wouldRetreat(request *Lock, r *resource, conversion *Lock) bool {
	if request == conversion || (conversion != nil && t.countsAsOwn(conversion, request)) {
		return false
	}
	return !t.convertsAt(request, r) || t.findTaskBlocker(request, r, conversion) != nil
}

// countRetreatingIntents counts the intents on r that waiting requests would give up in favor of
// the given conversion (see wouldRetreat). A nil conversion stands for another host's request. The
// result holds the numbers of CR and CW intents, in that order.
func (t *Table) countRetreatingIntents(r *resource, conversion *Lock) (n [2]uint32) {
	for _, request := range t.waitsWithIntentAt(r) {
		if t.wouldRetreat(request, r, conversion) {
			m := request.intentsAt(r)
			n[0] += m[0]
			n[1] += m[1]
		}
	}
	return n
}

// retreatForConversion unblocks a conversion at the head of the directory r's queue, and reports
// whether it did. This is possible only if the conversion is blocked solely by the intents of
// requests that are waiting in r's subtree. Those requests give up their intents and wait in r's
// queue instead.
//
// The waiting parameter is false if r's queue is empty.
func (t *Table) retreatForConversion(r *resource, head queue.Entry[*Lock], waiting bool) bool {
	if !waiting {
		return false
	}
	blocking := t.retreatableBlockers(r, head)
	if blocking == [2]bool{} {
		return false
	}
	if siblings := t.blockedSiblings(r, head.Holder); len(siblings) > 0 {
		return t.retreatAndGrant(r, head.Holder, blocking, siblings)
	}
	return t.retreatAll(r, head.Holder, blocking)
}

// retreatableBlockers reports whether CR and CW intents, in that order, block a conversion in r's
// queue. Both are false unless a retreat would remove all of its local blockers.
func (t *Table) retreatableBlockers(r *resource, waiter queue.Entry[*Lock]) (blocking [2]bool) {
	if !waiter.Convert {
		return [2]bool{}
	}

	conversion := waiter.Holder
	var retreating [2]uint32
	for b := range r.q.Blockers(conversion) {
		switch {
		case b.Ceiling:
		case !b.Intent, int(b.Count) > t.waitIntents[r][intentIndex(b.Mode)]:
			return [2]bool{}
		default:
			if retreating == [2]uint32{} {
				retreating = t.countRetreatingIntents(r, conversion)
			}
			i := intentIndex(b.Mode)
			blocking[i] = b.Count == retreating[i]
			if !blocking[i] {
				return [2]bool{}
			}
		}
	}
	return blocking
}

// retreatForRecall calls retreatForHost if it is the recalling host's turn and local locks or
// intents still block it. use is their combined mode, and has is the mode of the host lock.
func (t *Table) retreatForRecall(r *resource, use, has queue.Mode) bool {
	if !r.recall.cohortEnded {
		return false
	}
	wanted := r.recall.mode
	if queue.Compatible(has, wanted) || queue.Compatible(use, wanted) {
		return false
	}
	head, waiting := r.q.Head()
	if !t.retreatForHost(r, wanted) {
		return false
	}
	// The requests that have retreated are ahead of the former head, and will block it again. If its
	// raise started over each time, two hosts could force each other to retreat forever. The gate
	// prevents that too, but this guard does not depend on the other host.
	if waiting && !head.Convert && !head.Intent && head.Holder.IsWaiting() {
		head.Holder.waiting.futileRaiseAt = r
	}
	return true
}

// retreatForHost unblocks another host that wants to lock the directory r, and reports whether it
// did. This is possible only if that host is blocked solely by the intents of local requests that
// are waiting in r's subtree. Those requests give up their intents and wait in r's queue instead.
func (t *Table) retreatForHost(r *resource, wanted queue.Mode) bool {
	for range r.q.ConflictingHolders(wanted) {
		return false
	}
	for i, ofWaits := range t.waitIntents[r] {
		if m := queue.CR + queue.Mode(i); r.q.IntentCount(m) > ofWaits && !queue.Compatible(m, wanted) {
			return false // a held lock is in the way
		}
	}

	var blocking [2]bool
	retreating := t.countRetreatingIntents(r, nil)
	for i := range blocking {
		m := queue.CR + queue.Mode(i)
		if n := r.q.IntentCount(m); n > 0 && !queue.Compatible(m, wanted) {
			blocking[i] = int(retreating[i]) == n
			if !blocking[i] {
				return false
			}
		}
	}
	return t.retreatAll(r, nil, blocking)
}

// retreatAll makes requests that are waiting in r's subtree give up their intents and wait in r's
// queue instead. It reports whether any request moved.
//
// blocking[0] selects the requests with a CR intent on r, and blocking[1] those with a CW intent.
// Later requests on, above or below their resources go with them, so that they stay in order. Some
// requests are exempt; see wouldRetreat.
func (t *Table) retreatAll(r *resource, conversion *Lock, blocking [2]bool) bool {
	if blocking == [2]bool{} {
		return false
	}

	var retreating []*Lock
	wanted := make(subtreeSet)
	for _, request := range t.waitsWithIntentAt(r) {
		n := request.intentsAt(r)
		hasBlockingCR := blocking[0] && n[0] > 0
		hasBlockingCW := blocking[1] && n[1] > 0
		if t.wouldRetreat(request, r, conversion) && (hasBlockingCR || hasBlockingCW || wanted.overlaps(request.resource)) {
			wanted.add(request.resource)
			retreating = append(retreating, request)
		}
	}
	if len(retreating) == 0 {
		return false
	}
	// Stop grants at and below r, so that a retreat grants neither a later request nor one that is
	// about to retreat. reconcileHostLock restores the ceilings.
	r.q.SetCeiling(queue.None)
	for _, request := range retreating {
		for a := request.waitResource(); a != r; a = a.parent {
			a.q.SetCeiling(queue.None)
			t.markDirty(a)
		}
	}

	for _, request := range retreating {
		t.retreatTo(request, r)
	}
	// Each request is inserted at the head, so insert the oldest last.
	youngest := retreating[len(retreating)-1]
	retreating = append(retreating, t.dequeueOlderIntents(r, youngest)...)
	slices.SortFunc(retreating, func(a, b *Lock) int { return int(b.waiting.rank - a.waiting.rank) })
	for _, request := range retreating {
		t.waitAfterRetreat(request, r)
	}
	return true
}

// dequeueOlderIntents takes the requests from the head of r's queue that only need an intent there,
// and are older than l. The caller must pass them to waitAfterRetreat.
//
// A request can reach r after younger ones, if it had to retreat to a directory above r. If those
// returned ahead of it after each of their retreats, its raise of the host lock would start over
// every time, while the other hosts stop their requests for it.
func (t *Table) dequeueOlderIntents(r *resource, l *Lock) (older []*Lock) {
	for e := range r.q.WaitingEntries() {
		if e.Convert {
			continue
		}
		if !e.Intent || e.Holder.waiting.rank > l.waiting.rank || !t.wouldRetreat(e.Holder, r, nil) {
			break
		}
		older = append(older, e.Holder)
	}
	for _, request := range older {
		grants, _ := r.q.Cancel(request)
		t.noteGrants(r, grants)
	}
	return older
}

// A subtreeSet maps the root of each of its subtrees to true, and their other ancestors to false.
type subtreeSet map[*resource]bool

func (s subtreeSet) add(root *resource) {
	s[root] = true
	for a := root.parent; a != nil && !s[a]; a = a.parent {
		s[a] = false
	}
}

// overlaps reports whether r is in or above one of the subtrees.
func (s subtreeSet) overlaps(r *resource) bool {
	_, found := s[r]
	for a := r.parent; a != nil && !found; a = a.parent {
		found = s[a]
	}
	return found
}

// retreatTo takes a request out of the queue where it waits, and releases its intents at and below
// r. The request is then in no queue, so the caller must pass it to waitAfterRetreat.
func (t *Table) retreatTo(request *Lock, r *resource) {
	path := slices.Clone(t.requestPath(request))
	i, j := slices.Index(path, r), slices.Index(path, request.waitResource())
	if i < 0 || j <= i {
		panic(fmt.Sprintf("table: inode %d: a request that waits at %d retreats to %d", request.Ino, request.waitResource().ino, r.ino))
	}

	at := request.waitResource()
	grants, was := at.q.Cancel(request)
	if !was {
		panic(fmt.Sprintf("table: inode %d: a request that retreats does not wait at %d", request.Ino, at.ino))
	}
	t.noteGrants(at, grants)

	t.setWaitResource(request, r)
	t.recheckOwnersWaits(request) // must precede the release of its intents; see replaceGrant
	for _, s := range path[j:] {
		if s.host.raiseWaiter == request {
			s.host.raiseWaiter = nil
		}
		t.markDirty(s)
	}
	for _, a := range path[i:j] {
		t.noteGrants(a, a.q.ReleaseIntent(request.Wanted.Intent()))
		t.markDirty(a)
	}
}

// waitAfterRetreat queues a request on the directory r, after retreatTo has released its intents.
// The request goes behind all conversions, even if its process already has a lock or intent on r.
//
// The table may not know yet which locks on r belong to that process. It emits a Waiting event, so
// that the host finds out.
func (t *Table) waitAfterRetreat(request *Lock, r *resource) {
	t.lastPlace++
	request.waiting.place = -t.lastPlace
	req := queue.Request[*Lock]{Holder: request, Mode: request.modeAt(r), Intent: true, Flags: queue.HeadQue}
	r.q.Request(req) // it waits, because retreatAll has lowered the ceiling
	if request.isTryLock() && t.isBlockedHere(request, r) {
		t.refuseRequest(request, Busy)
		return
	}
	t.emit(Event{Kind: Waiting, Lock: request, Ino: r.ino})
}
