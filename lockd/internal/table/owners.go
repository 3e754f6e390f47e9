package table

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// OwnLocks names the other locks of a request's owner. A lock may be both in the list and in the tally.
type OwnLocks struct {
	Locks []*Lock       // see [Table.Rivals]
	Index *ProcessIndex // see [Table.OmitTallied]; may be nil
}

// copyOwn returns the own locks of a request, for a later one.
func (l *Lock) copyOwn() OwnLocks { return OwnLocks{slices.Clone(l.ownLocks()), l.processIndex()} }

// DependsOnOwners reports whether a request of l for mode (a conversion if l is held) depends on the
// owners of other locks. It does if the request would have to wait at a resource on its path that
// other locks of this host use or wait for.
//
// The owners matter even where only the host lock blocks the request. If another host waits for EX
// on db, and a process here that has db/x requests db/y, each would otherwise wait for the other.
func (t *Table) DependsOnOwners(l *Lock, mode queue.Mode) bool {
	return t.contestedResource(l, mode) != nil
}

// PotentialConflicts returns the locks whose owners matter for a request, see OwnersMatter. They are the locks
// at the first resource where the request would wait: the locks that hold it, those that are held
// below it, and the requests that wait for it. Of the last kind it looks only at those in waiting,
// since there may be many. The caller finds out which rivals have the same owner as l, and passes
// these to Request, Convert or SetOwnLocks.
func (t *Table) PotentialConflicts(l *Lock, mode queue.Mode, waiting iter.Seq[*Lock]) (rivals []*Lock) {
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

// PotentialConflictCount returns about how many locks Rivals would look at.
func (t *Table) PotentialConflictCount(l *Lock, mode queue.Mode) int {
	if r := t.contestedResource(l, mode); r != nil {
		return r.q.HolderCount() + r.intentCount()
	}
	return 0
}

// PotentialConflictsAmong returns those Rivals that are in waiting or among the candidates. It looks at no
// other lock.
func (t *Table) PotentialConflictsAmong(l *Lock, mode queue.Mode, waiting iter.Seq[*Lock], candidates []*Lock) (rivals []*Lock) {
	r := t.contestedResource(l, mode)
	if r == nil {
		return nil
	}
	isHolder := func(o *Lock) bool {
		return o.resource == r && o.IsHeld() || o.waitResource() != r && o.intentsAt(r) != [2]uint32{}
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
	// Nobody uses a node that has no resource, so the path ends at the nearest one above it.
	for ino := l.Ino; r == nil; {
		if r = t.resources[ino]; r == nil {
			if ino, _ = t.cfg.Tree.Parent(ino); ino == 0 || mode.Intent() == queue.None {
				return nil
			}
		}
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
func (t *Table) SetOwnLocks(l *Lock, own OwnLocks) {
	at := l.waitResource()
	if at == nil {
		return
	}
	own = OwnLocks{slices.Clip(own.Locks), cmp.Or(own.Index, l.processIndex())}
	for _, o := range l.ownLocks() {
		if o.resource != nil && o.resource != at && !o.resource.isBelow(at) {
			own.Locks = append(own.Locks, o)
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
func (t *Table) replaceOwnLocks(l *Lock, own OwnLocks) {
	if l.waiting == nil {
		return
	}
	for _, o := range l.ownLocks() {
		t.removeOwnLockUser(o, l)
	}
	l.waiting.ownLocks, l.waiting.exemptions, l.waiting.processIndex = nil, nil, own.Index
	for _, o := range own.Locks {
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
	if !t.ownerHoldsAt(l, r) || r.q.IsConverting(l) {
		t.updateQueuedExemptions(l)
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
func (t *Table) ownerHoldsAt(l *Lock, r *resource) bool {
	return t.indexedIntentsAt(l, r) != [2]uint32{} || slices.ContainsFunc(l.ownLocks(), func(o *Lock) bool {
		return o.resource == r && l.resource != r && o.Mode >= queue.CR || o.Mode.Intent() != queue.None && o.resource.isBelow(r)
	})
}

// convertsAt reports whether a request will count as a conversion at r, a resource on its path.
func (t *Table) convertsAt(l *Lock, r *resource) bool {
	return r == l.resource && l.isConversion() || l.Mode.Intent() != queue.None || t.ownerHoldsAt(l, r)
}

// ownerCoversIntent reports whether l's owner has a lock or an intent at r that covers the intent
// mode.
func (t *Table) ownerCoversIntent(l *Lock, r *resource, mode queue.Mode) bool {
	covers := func(n [2]uint32) bool { return n[intentIndex(queue.CW)] > 0 || n[intentIndex(mode)] > 0 }
	return covers(t.indexedIntentsAt(l, r)) || slices.ContainsFunc(l.ownLocks(), func(o *Lock) bool {
		return o.resource == r && o.Mode.Covers(mode) || covers(o.intentsAt(r))
	})
}

// isBlockedByOtherTask reports whether another task holds the directory r against l. The locks of
// that task below r are own locks of l, but l must not pass by their intents.
func (t *Table) isBlockedByOtherTask(l *Lock, r *resource) bool {
	if l.Task == 0 {
		return false
	}
	for o := range r.q.ConflictingHolders(l.Wanted.Intent()) {
		if o.Task != 0 && o.Task != l.Task && !t.listsAsOwn(l, o) {
			return true
		}
	}
	return false
}

// recheckOwnersWaits rechecks the waiting locks that list o among their own locks.
func (t *Table) recheckOwnersWaits(o *Lock) {
	for _, l := range t.waitingOwnLockUsers(o) {
		t.updateExemption(l, t.ownLockUsers[o][l])
		if l.waitResource().q.WantedMode(l) != queue.None {
			t.recheckWaiting(l)
		}
	}
}

// removeFromOwnLocks removes o, which is no longer in the table, from all lists of own locks.
func (t *Table) removeFromOwnLocks(o *Lock) {
	for _, l := range t.waitingOwnLockUsers(o) {
		t.removeOwnLock(l, o)
		t.updateQueuedExemptions(l)
	}
}
