package table

import (
	"fmt"
	"math"

	"github.com/lockfs/lockfs/lockd/queue"
)

// TryRequest grants a new lock at once from the host lock, or changes nothing and returns false. It is the hot path: it
// does not allocate, and the only event that it emits for l is Blocking.
func (t *Table) TryRequest(l *Lock, mode queue.Mode, flags queue.Flags) bool {
	r := t.resources[l.Ino]
	if r == nil || t.grantsFrozen || !t.hasRoomForLock(l) || flags&queue.Persistent != 0 {
		return false
	}
	if l.resource != nil {
		panic(fmt.Sprintf("table: try of inode %d: the lock is in use", l.Ino))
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
	t.countCohortGrant(r, mode)
	if t.recallCount > 0 {
		t.notifyFirstBlocked(l)
		t.processChanges()
	}
	return true
}

// takeIntents adds an intent on each ancestor of r, or on none.
func (t *Table) takeIntents(l *Lock, r *resource, intent queue.Mode) bool {
	for a := r.parent; a != nil; a = a.parent {
		if _, ok := a.q.TryGrant(queue.Request[*Lock]{Holder: l, Mode: intent, Intent: true}); !ok {
			t.returnIntents(r, a, intent)
			return false
		}
		if a.isIdle {
			t.removeIdle(a)
		}
		t.countCohortGrant(a, intent)
	}
	return true
}

// returnIntents takes back the intents that were just added on r's ancestors below a. No waiting request becomes
// grantable by that, since none was before.
func (t *Table) returnIntents(r, a *resource, intent queue.Mode) {
	for p := r.parent; p != a; p = p.parent {
		p.q.ReleaseIntent(intent)
		if p.q.Empty() {
			t.markDirty(p)
		}
	}
	t.processChanges()
}

// addLock makes l a lock of r.
func (t *Table) addLock(l *Lock, r *resource) {
	l.resource = r
	r.lockCount++
	t.lockCount.Add(l.UID, 1)
	if r.isIdle {
		t.removeIdle(r)
	}
}

// recordGrant records that l was granted mode, and sets its token.
func (t *Table) recordGrant(l *Lock, mode queue.Mode) {
	r := l.resource
	t.updateWriteCounts(l.Ino, l.Mode, mode)
	if mode.Writes() && !l.Mode.Writes() { // a conversion from PW to EX keeps its token
		r.host.tokenCount++
		l.Token = t.currentToken(r)
		if r.host.tokenCount >= maxTokenCount {
			t.noteGrants(r, r.q.SetCeiling(t.ceilingOf(r))) // usually lower than before; testdata/spent has the exception
		}
	} else if !mode.Writes() {
		l.Token = t.currentToken(r)
	}
	l.Mode, l.Since = mode, t.now
	t.recheckOwnersWaits(l)
}

// replaceGrant makes mode the granted mode of l, and replaces the intents of the old mode by those of the new one.
// taken means that l has the new intents already.
//
// The order matters to waiting requests of the same owner, which do not mind these intents. A new intent is counted
// before it is exempted, and an old one is exempted until it is released. Otherwise another owner's intent would be
// taken for an exempted one.
func (t *Table) replaceGrant(l *Lock, mode queue.Mode, taken bool) {
	old, now := l.Mode.Intent(), mode.Intent()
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
		t.afterRelease(a)
	}
}

// currentToken returns the token of the last grant of PW or EX at r.
func (t *Table) currentToken(r *resource) uint64 {
	return (t.tokenBase+r.host.grantSeq)<<20 | uint64(r.host.tokenCount)
}

// RequireLoggedGrant makes the next grant of l's resource go through the log, behind all commands proposed so far, as
// if the token's counter were full. The caller uses it when it cannot know whether a commit of the value is still to be
// applied.
func (t *Table) RequireLoggedGrant(l *Lock) {
	r := l.resource
	if r == nil {
		return
	}
	t.updateWriteCounts(r.ino, queue.None, queue.EX) // counted until the session ends: the value may be about to become invalid
	r.host.tokenCount, r.host.ignoredRaises = maxTokenCount, uint8(min(r.host.pendingRaises, math.MaxUint8-1))
	if r.host.raiseMode != queue.None || len(t.unanswered) > 0 { // a raise may wait in the state, which may grant it before it learns of this
		r.host.ignoredRaises++
	}
	t.markDirty(r)
	t.processChanges()
}
