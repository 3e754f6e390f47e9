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

// wouldRetreat reports whether a waiting request would give up its intents and move back to the
// directory r, to make way for a conversion there. If the conversion argument is nil, it reports
// whether the request would do so for another host's request.
//
// A request does not move back for a conversion by its own process, or if it counts as a conversion
// at r itself. It counts as one if it converts a lock that has an intent at r, or if its process
// already holds a lock on r or a lock with an intent at r.
func (t *Table) wouldRetreat(request *Lock, r *resource, conversion *Lock) bool {
	if request == conversion || conversion != nil && t.listsAsOwn(conversion, request) {
		return false
	}
	return !t.convertsAt(request, r)
}

// countRetreatingIntents returns how many of the CR and CW intents at r belong to waiting requests
// that would give them up; see wouldRetreat.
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

// retreatForConversion makes way for r's first waiter, if that waiter is a conversion that is
// blocked only by the intents of waiting requests. Those requests give up the intents and move back
// to r. It reports whether any request moved.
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
			blocking[i] = b.Count == retreating[i]
			if !blocking[i] {
				return false
			}
		}
	}
	return t.retreatAll(r, conversion, blocking)
}

// retreatForHost makes way for another host's request for r in the given mode, if that request is
// blocked only by the intents of local waiting requests. Those requests give up the intents and
// move back to r. It reports whether any request moved.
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

// retreatAll moves waiting requests back to the directory r, and reports whether it moved any. The
// blocking argument selects the kinds of intent, CR and CW, that must be cleared from r. A request
// is moved if it has such an intent and wouldRetreat returns true for it.
func (t *Table) retreatAll(r *resource, conversion *Lock, blocking [2]bool) bool {
	if blocking == [2]bool{} {
		return false
	}

	var retreating []*Lock
	for _, request := range t.waitsWithIntentAt(r) {
		if n := request.intentsAt(r); t.wouldRetreat(request, r, conversion) && (blocking[0] && n[0] > 0 || blocking[1] && n[1] > 0) {
			retreating = append(retreating, request)
		}
	}
	// Stop grants below r, so that one request's retreat does not grant another that is about to
	// retreat. reconcileHostLock restores the ceilings.
	for _, request := range retreating {
		for a := request.waitResource(); a != r; a = a.parent {
			a.q.SetCeiling(queue.None)
			t.markDirty(a)
		}
	}

	for _, request := range retreating {
		t.retreatTo(request, r)
	}
	slices.SortFunc(retreating, func(a, b *Lock) int { return int(b.waiting.rank - a.waiting.rank) })
	// Each request is inserted at the head, so insert the oldest last.
	for _, request := range retreating {
		t.waitAfterRetreat(request, r)
	}
	return len(retreating) > 0
}

// retreatTo takes a request out of the queue where it waits, and releases its intents on r and
// below. The request is in no queue until waitAfterRetreat.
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

// waitAfterRetreat queues a request at the directory r after it has given up its intents there and
// below. It waits as a new request, behind the conversions, even if its owner holds something at r.
// The table's caller may not have searched for the owner's locks at r yet, so a Waiting event
// prompts it to do so.
func (t *Table) waitAfterRetreat(request *Lock, r *resource) {
	t.lastPlace++
	request.waiting.place = -t.lastPlace
	req := queue.Request[*Lock]{Holder: request, Mode: request.modeAt(r), Intent: true, Flags: queue.HeadQue}
	if out, _ := r.q.Request(req); out == queue.Granted {
		t.passedLocks = append(t.passedLocks, passedLock{request, r})
		return
	}
	if request.isTryLock() && t.isBlockedHere(request, r) {
		t.refuseRequest(request, Busy)
		return
	}
	t.emit(Event{Kind: Waiting, Lock: request, Ino: r.ino})
}
