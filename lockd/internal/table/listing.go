package table

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
)

// LocksOf returns the locks of one resource: first those held, then requests in the order in which
// they will be granted, and last requests that still wait for an intent on an ancestor. The table
// must not change during the iteration.
func (t *Table) LocksOf(ino uint64) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		for l := range t.HeldLocks(ino) {
			if !yield(l) {
				return
			}
		}
		for l := range t.RequestsOf(ino) {
			if !l.IsHeld() && !yield(l) {
				return
			}
		}
	}
}

// RequestsOf returns the locks of one resource whose request or conversion waits: first those in
// its queue, then those that wait on an ancestor. The table must not change during the iteration.
func (t *Table) RequestsOf(ino uint64) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		first := t.firstWaitingFor[ino]
		if first == nil {
			return
		}
		r := first.resource
		for e := range r.q.WaitingEntries() {
			if e.Holder.resource == r && !yield(e.Holder) {
				return
			}
		}
		for l := first; ; l = l.waiting.nextSame {
			if l.waitResource() != r && !yield(l) || l.waiting.nextSame == first {
				return
			}
		}
	}
}

// LockCount returns the number of locks in LocksOf.
func (t *Table) LockCount(ino uint64) int {
	if r := t.resources[ino]; r != nil {
		return int(r.lockCount)
	}
	return 0
}

// HeldLocks returns the held locks of one resource. The table must not change during the iteration.
func (t *Table) HeldLocks(ino uint64) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		if r := t.resources[ino]; r != nil {
			r.q.Holders()(yield)
		}
	}
}

// ConflictingLocks returns the held locks of one resource that are incompatible with a mode. The
// table must not change during the iteration.
func (t *Table) ConflictingLocks(ino uint64, mode queue.Mode) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		if r := t.resources[ino]; r != nil {
			r.q.ConflictingHolders(mode)(yield)
		}
	}
}

// HeldCount returns the number of held locks of one resource.
func (t *Table) HeldCount(ino uint64) int {
	if r := t.resources[ino]; r != nil {
		return r.q.HolderCount()
	}
	return 0
}

// AllLocks returns all locks by resource, in order of the first use of each resource on this host.
// The table must not change during the iteration.
func (t *Table) AllLocks() iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		for r := t.allResources.First(); r != nil; r = r.links.Next() {
			for e := range r.q.All() {
				if e.Holder.resource == r && !yield(e.Holder) {
					return
				}
			}
		}
		for l := t.waitingLocks.First(); l != nil; l = l.waiting.links.Next() {
			if l.waitResource() != l.resource && l.Mode == queue.None && !yield(l) {
				return
			}
		}
	}
}

// ResourceUse says whether locks of this host hold or await a resource.
type ResourceUse struct {
	Ino                uint64
	IsHeld, HasWaiters bool
}

// Uses returns the use of each resource, in no order. The table may change between two steps of the
// iteration. A resource that is in the table all the while is returned once.
func (t *Table) Uses() iter.Seq[ResourceUse] {
	return func(yield func(ResourceUse) bool) {
		for _, r := range t.resources {
			if !yield(t.useOf(r)) {
				return
			}
		}
	}
}

// UseOf returns the use of one resource.
func (t *Table) UseOf(ino uint64) ResourceUse {
	if r := t.resources[ino]; r != nil {
		return t.useOf(r)
	}
	return ResourceUse{Ino: ino}
}

func (t *Table) useOf(r *resource) ResourceUse {
	return ResourceUse{Ino: r.ino, IsHeld: r.q.HolderCount() > 0, HasWaiters: t.firstWaitingFor[r.ino] != nil}
}

// Place returns the position of a waiting lock where it waits: first reports whether it is among
// the conversions, which are granted first, and rank orders it within its kind.
func (t *Table) Place(l *Lock) (first bool, rank int64) {
	if l.waitResource() == nil {
		return false, 0
	}
	return l.waitResource().q.IsConverting(l), l.waiting.place
}

// Blocker is one thing that blocks a waiting lock.
type Blocker struct {
	Lock    *Lock      // a lock of this host; nil for the host lock
	Mode    queue.Mode // granted or, if the lock waits, requested
	Waiting bool       // the lock waits itself, ahead
	Host    bool       // the host lock is too weak: another host blocks the request
	Ino     uint64     // the resource where the lock blocks
}

// Blockers returns what blocks a waiting lock at the resource where it waits: local locks of the
// resource, local locks below it by their intents, and the host lock. It looks at no more than
// maxLooks resources and locks below it for each kind of intent.
func (t *Table) Blockers(l *Lock, maxLooks int) iter.Seq[Blocker] {
	return func(yield func(Blocker) bool) {
		r := l.waitResource()
		if r == nil {
			return
		}
		for b := range r.q.Blockers(l) {
			switch {
			case b.Intent:
				for o := range r.intentHolders(maxLooks) {
					if o.intentsAt(r)[intentIndex(b.Mode)] > 0 && !yield(Blocker{Lock: o, Mode: b.Mode, Ino: r.ino}) {
						return
					}
				}
			case !yield(Blocker{Lock: b.Holder, Mode: b.Mode, Waiting: b.Waiting, Host: b.Ceiling, Ino: r.ino}):
				return
			}
		}
	}
}

// WaitsForHostLock reports whether the host lock is among the Blockers of a waiting lock.
func (l *Lock) WaitsForHostLock() bool {
	for b := range l.waitResource().q.Blockers(l) {
		return b.Ceiling // it comes first
	}
	return false
}

// IsBlockedBy reports whether another lock blocks a waiting one where it waits. It looks at no
// third lock.
func (t *Table) IsBlockedBy(l, other *Lock) bool {
	r := l.waitResource()
	mode := l.modeAt(r)
	if l == other || mode == queue.NL || t.isExemptFrom(l, other, r) {
		return false
	}
	for i, n := range other.intentsAt(r) {
		if n > 0 && !queue.Compatible(queue.CR+queue.Mode(i), mode) {
			return true
		}
	}
	return other.resource == r && !queue.Compatible(other.Mode, mode) || r.q.IsAhead(other, l)
}

// HostLockInfo describes the host lock of a resource.
type HostLockInfo struct {
	Ino      uint64
	Mode     queue.Mode // held, less what a proposed command releases
	Held     queue.Mode // held, as of the last change applied
	InUse    queue.Mode // join of the modes granted to local locks
	Raising  queue.Mode // mode of the raise under way, or None
	Wanted   queue.Mode // mode for which it is recalled, or None
	GrantSeq uint64     // number of the last raise
	Cached   bool       // no process uses the lock
}

// HostLockOf returns the host lock of one resource. All fields but Ino are zero if the host has
// none.
func (t *Table) HostLockOf(ino uint64) HostLockInfo {
	if r := t.resources[ino]; r != nil {
		return r.info()
	}
	return HostLockInfo{Ino: ino}
}

// HostLocks returns the host locks, in order of the first use of each resource.
func (t *Table) HostLocks() iter.Seq[HostLockInfo] {
	return func(yield func(HostLockInfo) bool) {
		for r := t.allResources.First(); r != nil; r = r.links.Next() {
			if !yield(r.info()) {
				return
			}
		}
	}
}

// CachedCount returns the number of host locks that no process uses.
func (t *Table) CachedCount() (n int) {
	for r := t.idle.First(); r != nil; r = r.idleLinks.Next() {
		// otherwise the resource is only kept for its usage and its count of recalls
		if r.host.effectiveMode() != queue.None {
			n++
		}
	}
	return n
}

// info describes the host lock of r.
func (r *resource) info() HostLockInfo {
	return HostLockInfo{
		Ino: r.ino, Mode: r.host.effectiveMode(), Held: r.host.mode, InUse: r.q.GroupMode(),
		Raising: r.host.raiseMode, Wanted: r.recall.mode, GrantSeq: r.host.grantSeq,
		Cached: r.isIdle && r.host.effectiveMode() != queue.None,
	}
}
