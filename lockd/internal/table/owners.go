package table

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// OwnLocks identifies the other locks of the process that makes a request. A lock may be in both
// the list and the index.
type OwnLocks struct {
	Locks []*Lock       // see [Table.PotentialConflicts]
	Index *ProcessIndex // see [Table.OmitIndexed]; may be nil
}

// copyOwn returns a copy of what l's pending request knows about the other locks of its process,
// for use when the request is restarted.
func (l *Lock) copyOwn() OwnLocks { return OwnLocks{slices.Clone(l.ownLocks()), l.processIndex()} }

// DependsOnOwners reports whether the outcome of requesting the given mode for l depends on who
// owns the other locks. It does if the request would have to wait at a resource on its path that
// other local locks hold or are waiting for. If l is held, the request is a conversion.
//
// Ownership matters even if only the host lock blocks the request. If another host is waiting for
// EX on db, and a local process that holds db/x requests db/y, each would otherwise wait for the
// other.
func (t *Table) DependsOnOwners(l *Lock, mode queue.Mode) bool {
	return t.contestedResource(l, mode) != nil
}

// PotentialConflicts returns the locks that could block a request, depending on which process owns
// them; see DependsOnOwners. It examines the first resource where the request would wait, and
// returns that resource's holders, the locks held below it, and the requests waiting there. There
// may be many waiting requests, so it considers only those that the iterator argument yields. The
// caller determines which of the locks belong to l's process, and passes those to Request, Convert
// or SetOwnLocks.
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

// PotentialConflictCount estimates how many locks PotentialConflicts would visit.
func (t *Table) PotentialConflictCount(l *Lock, mode queue.Mode) int {
	if r := t.contestedResource(l, mode); r != nil {
		return r.q.HolderCount() + r.intentCount()
	}
	return 0
}

// PotentialConflictsAmong is like PotentialConflicts, but examines only the waiting requests and
// the candidate locks that the caller passes in.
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

// contestedResource returns the resource at which l competes with other local locks, or nil if
// there is none. For a waiting request, that is the resource where it is waiting. For a new
// request, it is the first resource on its path where it would have to wait and that has other
// local locks.
func (t *Table) contestedResource(l *Lock, mode queue.Mode) *resource {
	if l.waitResource() != nil {
		return l.waitResource()
	}
	if !mode.Valid() {
		return nil // the request was granted or withdrawn in the meantime
	}

	r := l.resource
	// A node without a resource is unused, so start from the nearest ancestor that has one.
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

// isContested reports whether a request by l for the given mode would have to wait at r, and other
// local locks hold r or are waiting for it. r must be on l's path.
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

// SetOwnLocks tells the table which of the locks that could conflict with the waiting request l
// belong to l's own process. Such locks that were found earlier, at other resources, are remembered
// too, because they may have let the request pass an ancestor. If they were forgotten, the request
// would move back to that ancestor to make way for another host, only to pass it again immediately.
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

// replaceOwnLocks replaces the set of locks known to have the same owner as l's request. It does
// not update the queues.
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

// addMutualOwnLocks adds l to the same-owner lists of its process's other waiting requests, so that
// the mode that l is granted later does not block them.
func (t *Table) addMutualOwnLocks(l *Lock) {
	for _, o := range l.ownLocks() {
		if o.waitResource() != nil {
			t.addOwnLock(o, l)
		}
	}
}

// recheckWaiting re-evaluates the waiting request l after its owner's locks have changed. The
// request may be granted at its current resource, or move up in the queue.
func (t *Table) recheckWaiting(l *Lock) {
	r := l.waitResource()
	t.markDirty(r)
	if !t.ownerHoldsAt(l, r) || r.q.IsConverting(l) {
		t.updateQueuedExemptions(l)
		return
	}
	// The owner already holds something here, so requeue the request as a conversion, ahead of new
	// requests.
	grants, _ := r.q.Cancel(l)
	t.noteGrants(r, grants)
	if t.requestAt(l, r) {
		t.noteGrants(r, []queue.Grant[*Lock]{{Holder: l}})
		return
	}
	t.assignPlace(l, r)
}

// ownerHoldsAt reports whether l's owner already holds something at r. Two kinds of lock count: a
// lock below r that has an intent at r, and a lock on r itself in CR or stronger. The second kind
// counts only if l requests something below r. Waiting requests do not count, because they would
// give up their intents (see retreat.go).
func (t *Table) ownerHoldsAt(l *Lock, r *resource) bool {
	return t.indexedIntentsAt(l, r) != [2]uint32{} || slices.ContainsFunc(l.ownLocks(), func(o *Lock) bool {
		return o.resource == r && l.resource != r && o.Mode >= queue.CR || o.Mode.Intent() != queue.None && o.resource.isBelow(r)
	})
}

// convertsAt reports whether l's request counts as a conversion at r, a resource on its path, and
// so goes ahead of new requests. It does if l or its owner already holds something there.
func (t *Table) convertsAt(l *Lock, r *resource) bool {
	return r == l.resource && l.isConversion() || l.Mode.Intent() != queue.None || t.ownerHoldsAt(l, r)
}

// ownerCoversIntent reports whether l's owner already has a lock or an intent at r that is at least
// as strong as the given intent.
func (t *Table) ownerCoversIntent(l *Lock, r *resource, mode queue.Mode) bool {
	covers := func(n [2]uint32) bool { return n[intentIndex(queue.CW)] > 0 || n[intentIndex(mode)] > 0 }
	return covers(t.indexedIntentsAt(l, r)) || slices.ContainsFunc(l.ownLocks(), func(o *Lock) bool {
		return o.resource == r && o.Mode.Covers(mode) || covers(o.intentsAt(r))
	})
}

// isBlockedByOtherTask reports whether another task of l's process (see Lock.Task) holds the
// directory r in a mode that conflicts with l's intent. If so, l must not reuse the intents of that
// task's locks below r to pass r, even though those locks belong to the same process.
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

// recheckOwnersWaits is called after the lock o has changed. It re-evaluates the waiting requests
// that are known to belong to the same process as o.
func (t *Table) recheckOwnersWaits(o *Lock) {
	for _, l := range t.waitingOwnLockUsers(o) {
		t.updateExemption(l, t.ownLockUsers[o][l])
		if l.waitResource().q.WantedMode(l) != queue.None {
			t.recheckWaiting(l)
		}
	}
}

// removeFromOwnLocks is called after the lock o has left the table. Each waiting request keeps a
// list of its process's other locks, and this removes o from all of those lists.
func (t *Table) removeFromOwnLocks(o *Lock) {
	for _, l := range t.waitingOwnLockUsers(o) {
		t.removeOwnLock(l, o)
		t.updateQueuedExemptions(l)
	}
}
