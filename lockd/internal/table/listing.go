package table

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
)

// LocksOf returns the locks of one resource. Held locks come first, then the requests in its queue
// in the order in which they will be granted, and finally the requests that are still waiting at
// an ancestor or the gate. The table must not change during the iteration.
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

// RequestsOf yields the waiting requests and conversions for one resource. Those in the resource's
// own queue come first, followed by those that are still waiting at an ancestor or the gate. The
// table must not change during the iteration.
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
			if !l.isInOwnQueue() && !yield(l) {
				return
			}
			if l.waiting.nextSame == first {
				return
			}
		}
	}
}

// LockCount returns the number of held locks and waiting requests for one resource.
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

func (t *Table) HeldCount(ino uint64) int {
	if r := t.resources[ino]; r != nil {
		return r.q.HolderCount()
	}
	return 0
}

// AllLocks returns all locks, grouped by resource. The resources are in the order in which this
// host first used them. The table must not change during the iteration.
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
			if !l.isInOwnQueue() && l.Mode == queue.None && !yield(l) {
				return
			}
		}
	}
}

// ResourceUse says whether any local lock holds a resource or is waiting for it.
type ResourceUse struct {
	Ino                uint64
	IsHeld, HasWaiters bool
}

// Uses yields a ResourceUse for every resource, in no particular order. The table may change during
// the iteration; a resource that stays in the table throughout is yielded exactly once.
func (t *Table) Uses() iter.Seq[ResourceUse] {
	return func(yield func(ResourceUse) bool) {
		for _, r := range t.resources {
			if !yield(t.useOf(r)) {
				return
			}
		}
	}
}

// UseOf returns a [ResourceUse] that says whether the resource has local holders or waiters.
func (t *Table) UseOf(ino uint64) ResourceUse {
	if r := t.resources[ino]; r != nil {
		return t.useOf(r)
	}
	return ResourceUse{Ino: ino}
}

func (t *Table) useOf(r *resource) ResourceUse {
	return ResourceUse{Ino: r.ino, IsHeld: r.q.HolderCount() > 0, HasWaiters: t.firstWaitingFor[r.ino] != nil}
}

// IsRequested reports whether a request on any host waits for a lock on the directory itself, in a
// mode that conflicts with intents.
func (t *Table) IsRequested(dir uint64) bool {
	if r := t.resources[dir]; r != nil && r.q.WantedCount(queue.PR)+r.q.WantedCount(queue.PW)+r.q.WantedCount(queue.EX) > 0 {
		return true
	}
	return t.gate.isRequested(dir)
}

// Place returns a waiting request's position in its current queue. Conversions are granted before
// new requests, and have the first result set to true. Among requests of the same kind, a lower
// rank is granted earlier.
func (t *Table) Place(l *Lock) (first bool, rank int64) {
	if l.waitResource() == nil {
		return false, 0
	}
	return l.waitResource().q.IsConverting(l), l.waiting.place
}

// Blocker is one reason why a request is waiting: a local lock, an earlier request or the host
// lock.
type Blocker struct {
	Lock    *Lock      // a lock of this host; nil for the host lock
	Mode    queue.Mode // granted or, if the lock waits, requested
	Waiting bool       // Lock is a request further ahead in the queue
	Host    bool       // another host blocks the request, with a lock or an earlier request
	Ino     uint64     // the resource where the lock blocks
}

// Blockers yields the reasons why l is waiting. These can be local locks on the resource where l
// waits, the intents of local locks below that resource, and the host lock. To find the holders of
// the intents, Blockers searches the subtree once per intent mode. Each search stops after maxLooks
// visits, counting both resources and locks.
func (t *Table) Blockers(l *Lock, maxLooks int) iter.Seq[Blocker] {
	return func(yield func(Blocker) bool) {
		r := l.waitResource()
		if r == nil {
			return
		}
		if l.IsStopped() && !yield(Blocker{Host: true, Ino: r.ino}) {
			return
		}
		for b := range t.queueBlockers(l) {
			switch {
			case b.Ceiling && l.IsStopped():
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

// queueBlockers yields what blocks l in the queue where it waits. For a stopped request, that is
// what would block it in the queue of its resource.
func (t *Table) queueBlockers(l *Lock) iter.Seq[queue.Blocker[*Lock]] {
	r := l.waitResource()
	if !l.IsStopped() {
		return r.q.Blockers(l)
	}
	req := t.exemptionsAt(l, r)
	req.Mode = l.Wanted
	return r.q.BlockersOf(req, false)
}

// WaitsForHostLock reports whether the waiting request l needs a stronger host lock than the host
// has.
func (l *Lock) WaitsForHostLock() bool {
	for b := range l.waitResource().q.Blockers(l) {
		return b.Ceiling // the ceiling, if it blocks, is always yielded first
	}
	return false
}

// IsBlockedBy reports whether the other lock directly blocks l at the resource where l is waiting.
// It examines only these two locks, so it is cheap even in a crowd.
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
	holdsConflictingMode := other.resource == r && !queue.Compatible(other.Mode, mode)
	return holdsConflictingMode || r.q.IsAhead(other, l)
}

// HostLockInfo describes the host lock of a resource.
type HostLockInfo struct {
	Ino      uint64
	Mode     queue.Mode // held, assuming that proposed releases take effect
	Held     queue.Mode // held, as of the last change applied
	InUse    queue.Mode // weakest mode that covers all local grants
	Raising  queue.Mode // mode of the pending raise, or None
	Wanted   queue.Mode // mode for which it is recalled, or None
	GrantSeq uint64     // the state's sequence number for the last raise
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

// HostLocks returns all host locks, in the order in which this host first used their resources.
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
		// A resource without a host lock is kept only to remember its usage and bounce count.
		if r.host.effectiveMode() != queue.None {
			n++
		}
	}
	return n
}

func (r *resource) info() HostLockInfo {
	return HostLockInfo{
		Ino: r.ino, Mode: r.host.effectiveMode(), Held: r.host.mode, InUse: r.q.GroupMode(),
		Raising: r.host.raiseMode, Wanted: r.recall.mode, GrantSeq: r.host.grantSeq,
		Cached: r.isIdle && r.host.effectiveMode() != queue.None,
	}
}
