package table

import (
	"iter"
	"math"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// OwnersMatter reports whether a request of l for mode (a conversion if l is held) depends on the
// owners of other locks. It does if the request would have to wait at a resource on its path that
// other locks of this host use or wait for.
//
// The owners matter even where only the host lock blocks the request. If another host waits for EX
// on db, and a process here that has db/x requests db/y, each would otherwise wait for the other.
func (t *Table) OwnersMatter(l *Lock, mode queue.Mode) bool {
	return t.contestedResource(l, mode) != nil
}

// Rivals returns the locks whose owners matter for a request, see OwnersMatter. They are the locks
// at the first resource where the request would wait: the locks that hold it, those that are held
// below it, and the requests that wait for it. Of the last kind it looks only at those in waiting,
// since there may be many. The caller finds out which rivals have the same owner as l, and passes
// these to Request, Convert or SetOwnLocks.
func (t *Table) Rivals(l *Lock, mode queue.Mode, waiting iter.Seq[*Lock]) (rivals []*Lock) {
	r := t.contestedResource(l, mode)
	if r == nil {
		return nil
	}
	for o := range r.q.Holders() {
		if o != l {
			rivals = append(rivals, o)
		}
	}
	for o := range waiting {
		if o != l && o.waitResource() == r && r.q.GrantedMode(o) == queue.None {
			rivals = append(rivals, o)
		}
	}
	for o := range r.intentHolders(math.MaxInt) {
		if o != l && o.waitResource() != r {
			rivals = append(rivals, o)
		}
	}
	return rivals
}

// RivalCount returns about how many locks Rivals would look at.
func (t *Table) RivalCount(l *Lock, mode queue.Mode) int {
	if r := t.contestedResource(l, mode); r != nil {
		return r.q.HolderCount() + r.intentCount()
	}
	return 0
}

// RivalsAmong returns those Rivals that are in waiting or among the candidates. It looks at no
// other lock.
func (t *Table) RivalsAmong(l *Lock, mode queue.Mode, waiting iter.Seq[*Lock], candidates []*Lock) (rivals []*Lock) {
	r := t.contestedResource(l, mode)
	if r == nil {
		return nil
	}
	isHolder := func(o *Lock) bool {
		return o.resource == r && o.Held() || o.waitResource() != r && o.intentsAt(r) != [2]uint32{}
	}
	for _, o := range candidates {
		if o != l && isHolder(o) {
			rivals = append(rivals, o)
		}
	}
	for o := range waiting {
		if o != l && (o.waitResource() == r || isHolder(o)) {
			rivals = append(rivals, o)
		}
	}
	return rivals
}

// contestedResource returns the resource of OwnersMatter, or nil if there is none.
func (t *Table) contestedResource(l *Lock, mode queue.Mode) *resource {
	if l.waitResource() != nil {
		return l.waitResource()
	}
	if !mode.Valid() {
		return nil // the request was granted or withdrawn in the meantime
	}
	r := l.resource
	if r == nil {
		if r = t.findResource(l.Ino); r == nil {
			return nil
		}
		t.markDirty(r) // it may be new and unused
		defer t.processChanges()
	}
	probe := *l
	probe.resource, probe.Wanted = r, mode
	for _, s := range t.requestPath(&probe) {
		if s.isContested(l, mode) {
			return s
		}
	}
	return nil
}

// isContested reports whether other locks use or await r, a resource on the path of a request, and
// the request would wait there.
func (r *resource) isContested(l *Lock, mode queue.Mode) bool {
	req := queue.Request[*Lock]{Holder: l, Mode: mode}
	if r.ino != l.Ino {
		req.Mode, req.Intent = mode.Intent(), true
	}
	for b := range r.q.BlockersOf(req, l.Mode != queue.None && !req.Intent) {
		if !b.Ceiling || !r.q.Empty() {
			return true
		}
	}
	return false
}

// SetOwnLocks sets which Rivals of the waiting lock l have the same owner. It keeps the own locks
// that l knows from other resources, since l may have passed a directory because of them. Without
// them, l would retreat to that directory for another host, and would pass it again at once.
func (t *Table) SetOwnLocks(l *Lock, own []*Lock) {
	at := l.waitResource()
	if at == nil {
		return
	}
	own = slices.Clip(own)
	for _, o := range l.ownLocks() {
		if o.resource != nil && o.resource != at && !o.resource.isBelow(at) {
			own = append(own, o)
		}
	}
	t.replaceOwnLocks(l, own)
	t.addMutualOwnLocks(l)
	t.recheckWaiting(l)
	if l.waitResource() != nil {
		t.reportDeadlock(l, l.waitResource())
	}
	t.processChanges()
}

// replaceOwnLocks replaces the list of own locks of l. It does not update the queues.
func (t *Table) replaceOwnLocks(l *Lock, own []*Lock) {
	if l.waiting == nil {
		return
	}
	for _, o := range l.ownLocks() {
		t.removeOwnLockUser(o, l)
	}
	l.waiting.ownLocks, l.waiting.exemptions = nil, nil
	for _, o := range own {
		if o != l && o.resource != nil {
			t.addOwnLock(l, o)
		}
	}
}

// addMutualOwnLocks adds l to the list of each of its own locks that waits: what l is granted from
// here on does not block them.
func (t *Table) addMutualOwnLocks(l *Lock) {
	for _, o := range l.ownLocks() {
		if o.waitResource() != nil {
			t.addOwnLock(o, l)
		}
	}
}

// recheckWaiting grants l where it waits if its own locks permit that, or else moves it to the
// place in the queue to which they entitle it.
func (t *Table) recheckWaiting(l *Lock) {
	r := l.waitResource()
	t.markDirty(r)
	own, intents := l.exemptionsAt(r)
	if !l.ownerHoldsAt(r) || r.q.IsConverting(l) {
		t.noteGrants(r, r.q.SetOwn(l, own, intents))
		return
	}
	// The owner holds something here. So the request counts as a conversion of that, ahead of new
	// requests.
	grants, _ := r.q.Cancel(l)
	t.noteGrants(r, grants)
	if t.requestAt(l, r) {
		t.noteGrants(r, []queue.Grant[*Lock]{{Holder: l}})
		return
	}
	t.assignPlace(l, r)
}

// ownerHoldsAt reports whether the owner of l holds another lock that has an intent at r, or that
// holds r itself in CR or more while l requests something below r. Waiting requests do not count,
// since they would retreat.
func (l *Lock) ownerHoldsAt(r *resource) bool {
	return slices.ContainsFunc(l.ownLocks(), func(o *Lock) bool {
		return o.resource == r && l.resource != r && o.Mode >= queue.CR || o.Mode.Intent() != queue.None && o.resource.isBelow(r)
	})
}

// ownerCoversIntent reports whether l's owner has a lock or an intent at r that covers the intent
// mode.
func (t *Table) ownerCoversIntent(l *Lock, r *resource, mode queue.Mode) bool {
	for _, o := range l.ownLocks() {
		if o.resource == r && o.Mode.Covers(mode) {
			return true
		}
		n := o.intentsAt(r)
		if n[intentIndex(queue.CW)] > 0 || mode == queue.CR && n[intentIndex(queue.CR)] > 0 {
			return true
		}
	}
	return false
}

// recheckOwnersWaits rechecks the waiting locks that list o among their own locks.
func (t *Table) recheckOwnersWaits(o *Lock) {
	for _, l := range t.waitingOwnLockUsers(o) {
		l.updateExemption(t.ownLockUsers[o][l])
		if l.waitResource().q.WantedMode(l) != queue.None {
			t.recheckWaiting(l)
		}
	}
}

// removeFromOwnLocks removes o, which is no longer in the table, from all lists of own locks.
func (t *Table) removeFromOwnLocks(o *Lock) {
	for _, l := range t.waitingOwnLockUsers(o) {
		t.removeOwnLock(l, o)
		if l.waitResource().q.WantedMode(l) != queue.None {
			own, intents := l.exemptionsAt(l.waitResource())
			t.noteGrants(l.waitResource(), l.waitResource().q.SetOwn(l, own, intents))
		}
	}
}
