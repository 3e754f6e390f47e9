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
func (t *Table) wouldRetreat(o *Lock, r *resource, l *Lock) bool {
	if o.Mode.Intent() != queue.None || o == l || l != nil && slices.Contains(l.ownLocks(), o) {
		return false
	}
	return !o.ownerHoldsAt(r)
}

// countRetreatingIntents returns how many of the CR and CW intents at r belong to requests that would retreat.
func (t *Table) countRetreatingIntents(r *resource, l *Lock) (n [2]uint32) {
	for o := t.firstWaiting; o != nil; o = o.waiting.next {
		if t.wouldRetreat(o, r, l) {
			m := o.intentsAt(r)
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
	l := head.Holder
	var retreating [2]uint32
	var blocking [2]bool
	for b := range r.q.Blockers(l) {
		switch {
		case b.Ceiling:
		case !b.Intent, int(b.Count) > t.waitIntents[r][intentIndex(b.Mode)]:
			return false
		default:
			if retreating == [2]uint32{} {
				retreating = t.countRetreatingIntents(r, l)
			}
			i := intentIndex(b.Mode)
			if blocking[i] = b.Count == retreating[i]; !blocking[i] {
				return false
			}
		}
	}
	return t.retreatAll(r, l, blocking)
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
func (t *Table) retreatAll(r *resource, l *Lock, blocking [2]bool) bool {
	if blocking == [2]bool{} {
		return false
	}
	var retreating []*Lock
	for o := t.firstWaiting; o != nil; o = o.waiting.next {
		if n := o.intentsAt(r); t.wouldRetreat(o, r, l) && (blocking[0] && n[0] > 0 || blocking[1] && n[1] > 0) {
			retreating = append(retreating, o)
		}
	}
	for _, o := range retreating { // no request below may overtake one that retreats, too; reconcileHostLock restores the ceiling
		for a := o.waitResource(); a != r; a = a.parent {
			a.q.SetCeiling(queue.None)
			t.markDirty(a)
		}
	}
	for _, o := range retreating {
		t.retreatTo(o, r)
	}
	slices.SortFunc(retreating, func(a, b *Lock) int { return int(b.waiting.rank - a.waiting.rank) })
	for _, o := range retreating { // each is put at the head, the oldest last, so that it comes first
		t.waitAfterRetreat(o, r)
	}
	return len(retreating) > 0
}

// retreatTo withdraws a request from the queue where it waits, up to r. It is in no queue until waitAfterRetreat.
func (t *Table) retreatTo(o *Lock, r *resource) {
	path := slices.Clone(t.requestPath(o))
	i, j := slices.Index(path, r), slices.Index(path, o.waitResource())
	if i < 0 || j <= i {
		panic(fmt.Sprintf("table: inode %d: a request that waits at %d retreats to %d", o.Ino, o.waitResource().ino, r.ino))
	}
	at := o.waitResource()
	grants, was := at.q.Cancel(o)
	if !was {
		panic(fmt.Sprintf("table: inode %d: a request that retreats does not wait at %d", o.Ino, at.ino))
	}
	t.noteGrants(at, grants)
	t.setWaitResource(o, r)
	t.recheckOwnersWaits(o) // before its intents are released, see replaceGrant
	for _, s := range path[j:] {
		if s.host.raiseWaiter == o {
			s.host.raiseWaiter = nil
		}
		t.markDirty(s)
	}
	for _, a := range path[i:j] {
		t.noteGrants(a, a.q.ReleaseIntent(o.Wanted.Intent()))
		t.markDirty(a)
	}
}

// waitAfterRetreat queues a request at r after its retreat. It waits there as a new request behind the conversions,
// even if its owner holds something there: the caller may not have looked for own locks at r yet, see Waiting.
func (t *Table) waitAfterRetreat(o *Lock, r *resource) {
	t.lastPlace++
	o.waiting.place = -t.lastPlace
	req := queue.Request[*Lock]{Holder: o, Mode: o.modeAt(r), Intent: true, Flags: queue.HeadQue}
	if out, _ := r.q.Request(req); out == queue.Granted {
		t.passedLocks = append(t.passedLocks, passedLock{o, r})
		return
	}
	if o.isTry() && t.isBlockedHere(o, r) {
		t.refuseRequest(o, Busy)
		return
	}
	t.emit(Event{Kind: Waiting, Lock: o, Ino: r.ino})
}
