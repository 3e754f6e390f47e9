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
			return !areSeparateKeys(l, held), examined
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
		// A server's keys have different owners, or one busy key would exempt all of its requests.
		// But one task may be waiting for another, so a request for their directory counts.
		isForOtherOwner := areSeparateKeys(l, held) && w.Ino == held.Ino
		if !isOver && !isForOtherOwner {
			return true
		}
	}
	return v.WaitCount() > state.MaxAwaitedResources && v.HasChildren(held.Ino)
}

// areSeparateKeys reports whether two locks have opted out of deadlock detection, as the keys of an
// application do, and are not known to belong to the same task.
func areSeparateKeys(a, b *Lock) bool {
	areKeys := a.Flags&b.Flags&queue.NoDlckWt != 0
	isSameTask := a.Task != 0 && a.Task == b.Task
	return areKeys && !isSameTask
}
