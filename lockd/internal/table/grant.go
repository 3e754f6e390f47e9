package table

import (
	"fmt"

	"github.com/lockfs/lockfs/lockd/queue"
)

// TryRequest grants the new lock l immediately if the cached host lock allows that. Otherwise it
// changes nothing and returns false. This is the hot path, so it does not allocate or emit a
// Granted event. It may emit Blocking events if l blocks other requests.
func (t *Table) TryRequest(l *Lock, mode queue.Mode, flags queue.Flags) bool {
	r := t.resources[l.Ino]
	if r == nil || t.grantsFrozen || !t.HasCapacityForLocks(l.UID, 1) || flags&queue.Persistent != 0 {
		return false
	}
	if l.resource != nil {
		panic(fmt.Sprintf("table: TryRequest of inode %d: the lock is in use", l.Ino))
	}
	if !t.gate.isOpen() && t.gate.findObstacle(l, claim{ino: l.Ino, mode: mode, nearest: r}).exists() {
		return false
	}

	intent := mode.Intent()
	if intent != queue.None && !t.takeIntents(l, r, intent) {
		return false
	}
	if _, ok := r.q.TryGrant(queue.Request[*Lock]{Holder: l, Mode: mode, Flags: flags & queue.TableGrantMask}); !ok {
		if intent != queue.None {
			t.returnIntents(r, nil, intent)
		}
		return false
	}

	t.addLock(l, r)
	l.Flags = flags
	t.recordGrant(l, mode)
	t.countGrant(r, mode)
	if t.recallCount > 0 || !t.gate.isEmpty() {
		t.notifyFirstBlocked(l)
		t.processChanges()
	}
	return true
}

// takeIntents adds an intent on every ancestor of r and returns true. If one of the intents cannot
// be granted immediately, it adds none and returns false.
func (t *Table) takeIntents(l *Lock, r *resource, intent queue.Mode) bool {
	for a := r.parent; a != nil; a = a.parent {
		if _, ok := a.q.TryGrant(queue.Request[*Lock]{Holder: l, Mode: intent, Intent: true}); !ok {
			t.returnIntents(r, a, intent)
			return false
		}
		if a.isIdle {
			t.removeIdle(a)
		}
		t.countGrant(a, intent)
	}
	return true
}

// returnIntents rolls back the intents that takeIntents has just added above r. It stops below the
// ancestor a, or continues through the root if that ancestor is nil. The rollback cannot make a
// waiter grantable, because none was grantable before the intents were added.
func (t *Table) returnIntents(r, a *resource, intent queue.Mode) {
	for p := r.parent; p != a; p = p.parent {
		p.q.ReleaseIntent(intent)
		if p.q.Empty() {
			t.markDirty(p)
		}
	}
	t.processChanges()
}

// addLock attaches l to r and counts it against the lock limits.
func (t *Table) addLock(l *Lock, r *resource) {
	l.resource = r
	r.lockCount++
	t.lockCount.Add(l.UID, 1)
	if r.isIdle {
		t.removeIdle(r)
	}
}

// recordGrant records that l was granted in the given mode, and assigns its fencing token.
func (t *Table) recordGrant(l *Lock, mode queue.Mode) {
	t.updateWriteCounts(l.Ino, l.Mode, mode)
	t.byToken.remove(l)
	tally := t.unindexLock(l)
	t.assignToken(l, mode)
	l.Mode, l.Since = mode, t.now
	t.byToken.add(l)
	if tally != nil {
		t.indexLock(tally, l)
	} else {
		t.recheckOwnersWaits(l)
	}
}

// replaceGrant sets l's granted mode and updates l's intents to match. The taken flag says that l
// already has the new intents.
//
// The order of the steps matters if l's process has another request waiting. A queue does not know
// who owns each intent. To count those of other processes, it subtracts the process's own count
// from the total. So the total must be the first to increase and the last to decrease. Otherwise
// the queue could overlook another process's intent and grant a conflicting lock.
func (t *Table) replaceGrant(l *Lock, mode queue.Mode, taken bool) {
	old, now := l.Mode.Intent(), mode.Intent()
	since := l.Since
	if l.Mode != queue.None {
		t.countUse(l.resource, l.Mode, since)
	}

	if old != now && now != queue.None && !taken {
		for a := l.resource.parent; a != nil; a = a.parent {
			a.q.AddIntent(now)
		}
	}

	t.recordGrant(l, mode)
	if old == now || old == queue.None {
		return
	}
	for a := l.resource.parent; a != nil; a = a.parent {
		t.noteGrants(a, a.q.ReleaseIntent(old))
		t.countUse(a, old, since)
		t.afterRelease(a)
	}
}
