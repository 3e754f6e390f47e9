package table

import "github.com/lockfs/lockfs/lockd/queue"

// Release releases a lock, even a persistent one, and cancels its waiting request. It does nothing
// if the lock is not in the table.
func (t *Table) Release(l *Lock) {
	if l.resource == nil {
		return
	}
	if l.waitResource() != nil {
		t.withdrawRequest(l)
	}
	t.releaseGrant(l)
	t.processChanges()
}

// releaseGrant releases what l holds and takes l out of the table.
func (t *Table) releaseGrant(l *Lock) {
	// Delete the persistent record first, so that it precedes any command that lowers a host lock.
	t.EndPersistence(l)

	r := l.resource
	mode := l.Mode
	t.byToken.remove(l)
	t.unindexLock(l)
	l.Mode, l.Token = queue.None, 0
	t.removeLock(l)
	t.removeFromOwnLocks(l)

	// l is out of all exemptions by now, so its intents can be released; see replaceGrant.
	if mode != queue.None {
		t.updateWriteCounts(r.ino, mode, queue.None)
		t.noteGrants(r, r.q.Lower(l, queue.None))
		t.countUse(r, mode, l.Since)
		t.afterRelease(r)
		if intent := mode.Intent(); intent != queue.None {
			for a := r.parent; a != nil; a = a.parent {
				t.noteGrants(a, a.q.ReleaseIntent(intent))
				t.countUse(a, intent, l.Since)
				t.afterRelease(a)
			}
		}
	}
}

// removeLock detaches l from its resource and stops counting it against the lock limits.
func (t *Table) removeLock(l *Lock) {
	l.resource.lockCount--
	l.resource, l.Flags = nil, 0
	if l.ownLocks() != nil {
		t.replaceOwnLocks(l, OwnLocks{})
	}
	t.lockCount.Add(l.UID, -1)
}

// removeUngranted removes l from the table after its first request was cancelled or refused.
func (t *Table) removeUngranted(l *Lock) {
	r := l.resource
	t.removeLock(l)
	t.removeFromOwnLocks(l)
	t.markDirty(r)
}

// dropLock cancels l's pending conversion, if any, and releases l. It emits no event.
func (t *Table) dropLock(l *Lock) {
	if l.waitResource() != nil {
		t.withdrawRequest(l)
	}
	t.releaseGrant(l)
}

// afterRelease updates r after a lock or intent on it was released. In the usual case the resource
// becomes idle and its host lock stays cached. All other cases are left to reconcileHostLock.
func (t *Table) afterRelease(r *resource) {
	t.noteUnusedMode(r)
	t.recheckOrphanBlockers(r)
	switch {
	case r.hasPendingRequests():
		t.markDirty(r)
	case !r.q.Empty():
	case r.host.isKept() && r.pins == 0 && !t.isUncacheable(r):
		t.addIdle(r)
	default:
		t.markDirty(r)
	}
}

// hasPendingRequests reports whether a request of this host or another one is waiting for r.
func (r *resource) hasPendingRequests() bool {
	return r.recall.mode != queue.None || r.host.raiseMode != queue.None ||
		len(r.recall.tryLocks()) > 0 || r.q.WaiterCount() > 0
}
