package table

import (
	"fmt"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A waiting request has intents on the ancestors that it has passed. They block later requests, which is fair, but they
// must not cause a deadlock. For example:
//
//	P holds db/x, Q waits for db/x and so has CW on db, P requests EX on db
//
// Q waits for P, and P for Q's intent. P's request counts as a conversion of its own intents, ahead of all new
// requests. So Q retreats: it gives up its place below db, and waits at db, first among the new requests. The same
// happens if P is on another host and the intents block its recall, but only after the cohort has ended.

// wouldRetreat reports whether the waiting request o would retreat to r for l, or for another host if l is nil. It
// would not if it or its owner has an intent at r by a held lock: then its own request counts as a conversion, too.
func (t *Table) wouldRetreat(request *Lock, r *resource, conversion *Lock) bool {
	if request.Mode.Intent() != queue.None || request == conversion || conversion != nil && slices.Contains(conversion.ownLocks(), request) {
		return false
	}
	return !request.ownerHoldsAt(r)
}

// countRetreatingIntents returns how many of the CR and CW intents at r belong to requests that would retreat.
func (t *Table) countRetreatingIntents(r *resource, conversion *Lock) (n [2]uint32) {
	for request := t.firstWaiting; request != nil; request = request.waiting.next {
		if t.wouldRetreat(request, r, conversion) {
			m := request.intentsAt(r)
			n[0] += m[0]
			n[1] += m[1]
		}
	}
	return n
}

// retreatForConversion makes requests below r retreat if they alone block the first waiter of r and that is a
// conversion. It reports whether any did.
func (t *Table) retreatForConversion(r *resource, head queue.Entry[*Lock], waiting bool) bool {
	if !waiting || !head.Convert {
		return false
	}
	conversion := head.Holder
	var retreating [2]uint32
	var blocking [2]bool
	for b := range r.q.Blockers(conversion) {
		switch {
		case b.Ceiling:
		case !b.Intent, int(b.Count) > t.waitIntents[r][intentIndex(b.Mode)]:
			return false
		default:
			if retreating == [2]uint32{} {
				retreating = t.countRetreatingIntents(r, conversion)
			}
			i := intentIndex(b.Mode)
			if blocking[i] = b.Count == retreating[i]; !blocking[i] {
				return false
			}
		}
	}
	return t.retreatAll(r, conversion, blocking)
}

// retreatForHost does the same for a request of another host for the mode wanted.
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
			if blocking[i] = int(retreating[i]) == n; !blocking[i] {
				return false
			}
		}
	}
	return t.retreatAll(r, nil, blocking)
}

// retreatAll makes the requests below r retreat to r that have an intent there of a kind set in blocking, unless they
// belong to l's owner. It reports whether any did.
func (t *Table) retreatAll(r *resource, conversion *Lock, blocking [2]bool) bool {
	if blocking == [2]bool{} {
		return false
	}
	var retreating []*Lock
	for request := t.firstWaiting; request != nil; request = request.waiting.next {
		if n := request.intentsAt(r); t.wouldRetreat(request, r, conversion) && (blocking[0] && n[0] > 0 || blocking[1] && n[1] > 0) {
			retreating = append(retreating, request)
		}
	}
	for _, request := range retreating { // no request below may overtake one that retreats, too; reconcileHostLock restores the ceiling
		for a := request.waitResource(); a != r; a = a.parent {
			a.q.SetCeiling(queue.None)
			t.markDirty(a)
		}
	}
	for _, request := range retreating {
		t.retreatTo(request, r)
	}
	slices.SortFunc(retreating, func(a, b *Lock) int { return int(b.waiting.rank - a.waiting.rank) })
	for _, request := range retreating { // each is put at the head, the oldest last, so that it comes first
		t.waitAfterRetreat(request, r)
	}
	return len(retreating) > 0
}

// retreatTo withdraws a request from the queue where it waits, up to r. It is in no queue until waitAfterRetreat.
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
	t.recheckOwnersWaits(request) // before its intents are released, see replaceGrant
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

// waitAfterRetreat queues a request at r after its retreat. It waits there as a new request behind the conversions,
// even if its owner holds something there: the caller may not have looked for own locks at r yet, see Waiting.
func (t *Table) waitAfterRetreat(request *Lock, r *resource) {
	t.lastPlace++
	request.waiting.place = -t.lastPlace
	req := queue.Request[*Lock]{Holder: request, Mode: request.modeAt(r), Intent: true, Flags: queue.HeadQue}
	if out, _ := r.q.Request(req); out == queue.Granted {
		t.passedLocks = append(t.passedLocks, passedLock{request, r})
		return
	}
	if request.isTry() && t.isBlockedHere(request, r) {
		t.refuseRequest(request, Busy)
		return
	}
	t.emit(Event{Kind: Waiting, Lock: request, Ino: r.ino})
}
