package table

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file decides whether somebody waits for a lock that a request's owner holds. The gate must
// let such a request in, because its obstacle may depend on that lock.
//
// An owner's locks on the request's own path are known when the request is made (see OwnLocks), so
// nested locks never wait at the gate. Its other locks are known once the request is reported.

// maxDelayedLocks limits how many of an owner's locks are examined for one request.
const maxDelayedLocks = 256

// isOwnerAwaited reports whether somebody may be waiting for l's owner. It also returns how many
// locks it has examined.
func (t *Table) isOwnerAwaited(l *Lock) (isAwaited bool, examined int) {
	for r := l.resource; r != nil; r = r.parent {
		if t.ownerHoldsAt(l, r) && (r == l.resource || t.isClaimedAsAWhole(r)) {
			return true, 0
		}
	}

	report := t.gate.reportOf(l)
	if report == nil {
		return false, 0
	}
	for held := range t.delayedLocks(l, report) {
		examined++
		if t.isAwaitedFor(l, held) {
			return true, examined
		}
		if examined == maxDelayedLocks {
			// When in doubt, give up the order rather than hide a deadlock from the search.
			return !t.haveSeparateOwners(l, held), examined
		}
	}
	return t.cfg.Reports.View().MayHoldAwaitedRange(report), examined
}

// isClaimedAsAWhole reports whether a directory is held on this host, or requested on any, in a mode
// that conflicts with intents.
func (t *Table) isClaimedAsAWhole(dir *resource) bool {
	return dir.conflictsWithIntent(queue.CW) || t.IsRequested(dir.ino)
}

// delayedLocks is like Reports.DelayedLocks. If l's process is unknown, it yields the locks that
// unknown processes hold on or below l's resource, because any of them could be its own.
func (t *Table) delayedLocks(l *Lock, report *state.Report) iter.Seq[*Lock] {
	if l.PID != 0 {
		return t.cfg.Reports.DelayedLocks(report)
	}
	return func(yield func(*Lock) bool) {
		for _, locks := range []iter.Seq[*Lock]{l.resource.q.Holders(), l.resource.intentHolders(maxDelayedLocks)} {
			for held := range locks {
				if held.PID == 0 && !yield(held) {
					return
				}
			}
		}
	}
}

// isAwaitedFor reports whether a reported wait conflicts with a lock of l's process, in a way that
// entitles l to pass the gate.
func (t *Table) isAwaitedFor(l, held *Lock) bool {
	if held.Ino == l.Ino && !queue.Compatible(held.Mode, l.Wanted) {
		return false // l cannot be granted before it is released, and the deadlock search sees that
	}
	v := t.cfg.Reports.View()
	for w := range v.ConflictingWaits(held.Ino, held.Mode) {
		isOver := w.Session == t.session && t.cfg.Reports.FindWait(w.ID) == nil
		isForOtherOwner := w.Ino == held.Ino && t.haveSeparateOwners(l, held)
		if !isOver && !isForOtherOwner {
			return true
		}
	}
	return v.WaitCount() > state.MaxAwaitedResources && v.HasChildren(held.Ino)
}

// haveSeparateOwners reports whether the request l is taken to be independent of a lock of the same
// process. That applies to a server's keys, which opt out of deadlock detection, unless they name the
// same task. Otherwise one busy key would exempt all of its requests.
//
// One task may still be waiting for another. In the queue of a single file, that adds no cycle that
// one host would not have too. A request for a directory ties unrelated keys together, so while there
// is one on l's path, the whole process is the owner.
func (t *Table) haveSeparateOwners(l, held *Lock) bool {
	areKeys := l.Flags&held.Flags&queue.NoDlckWt != 0
	isSameTask := l.Task != 0 && l.Task == held.Task
	if !areKeys || isSameTask || t.cfg.Reports.View().HasChildren(l.Ino) {
		return false
	}
	for dir := l.resource.parent; dir != nil; dir = dir.parent {
		if t.IsRequested(dir.ino) {
			return false
		}
	}
	return true
}
