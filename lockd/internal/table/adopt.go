package table

import (
	"cmp"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Adopt takes over an orphan lock of l's resource. The answer is an event, Granted or Refused;
// until then the caller must not use l. The lock stays persistent only if flags say so. A keyed
// lock keeps its token, since its holder has never stopped using it.
//
// An adoption passes no queue, since the requests there may wait for this very lock. The state
// raises the host locks of its path at once. Until the state has answered, the table grants nothing
// from that raise, and proposes no other change of these host locks.
func (t *Table) Adopt(l *Lock, orphan *state.PersistentLock, flags queue.Flags) {
	defer t.processChanges()
	r := t.findResource(l.Ino)
	if reason := t.checkAdoption(l, r); reason != 0 {
		t.emit(Event{Kind: Refused, Lock: l, Reason: reason})
		return
	}
	if r.recall.removable {
		t.proposeRemovable(r, false)
	}
	l.Flags, l.isPersisting = flags, true
	g := &unpersistedGrant{lock: l, ino: l.Ino, id: t.nextPersistentID(), mode: orphan.Mode, isAdoption: true}
	op := &statepb.Adopt{OrphanId: orphan.ID, Mode: uint32(orphan.Mode), Id: g.id, Holder: &statepb.Holder{Pid: l.PID, Uid: l.UID}}
	if orphan.Key() != 0 {
		op.Key, g.token = orphan.Key(), orphan.Token
	}
	for a := r; a != nil; a = a.parent {
		op.Path = append(op.Path, a.ino)
	}
	slices.Reverse(op.Path)
	pending := pendingCommand{command: &statepb.Command{Op: &statepb.Command_Adopt{Adopt: op}}, grant: g, changesRecord: true}
	for a := range r.modesOnPath(orphan.Mode) {
		a.host.keptMode = a.host.effectiveMode()
		a.host.pendingLowers++
		a.adoptions++
		t.removeIdle(a)
		pending.steps = append(pending.steps, commandStep{resource: a})
	}
	t.adoptionCount++
	t.propose(pending)
}

// maxAdoptions limits the adoptions under way, so that resource.adoptions is small.
const maxAdoptions = 1<<16 - 1

// checkAdoption returns why l cannot adopt a lock of a resource, which may be nil, at the moment,
// or 0.
func (t *Table) checkAdoption(l *Lock, r *resource) Reason {
	if r == nil {
		return NotFound
	}
	t.markDirty(r) // it may be new and stay unused
	switch {
	case t.grantsFrozen:
		return NoLease
	case !t.HasCapacityForLocks(l.UID, 1) || t.adoptionCount == maxAdoptions:
		return NoLocks
	case t.isPinned(r) || t.isReloading:
		return Busy
	}
	return 0
}

// finishAdoption grants or refuses an adoption that the state has answered.
func (t *Table) finishAdoption(g *unpersistedGrant, steps []commandStep, code state.Code) {
	l, r := g.lock, steps[0].resource
	l.isPersisting = false
	t.adoptionCount--
	for _, s := range steps {
		s.resource.adoptions--
		t.markDirty(s.resource)
	}
	if code != state.OK {
		t.emit(Event{Kind: Refused, Lock: l, Reason: refusalOf(code)})
		return
	}
	for a, mode := range r.modesOnPath(g.mode) {
		a.host.keptMode = queue.Join(a.host.keptMode, mode)    // other adoptions may be under way
		a.host.raiseMode, a.host.raiseWaiter = queue.None, nil // the state has ended the wait
		a.host.grantCount++
	}
	if g.mode.Writes() { // the raise followed all earlier commands, as RequireLoggedGrant demands
		r.host.tokenCount, r.host.ignoredRaises = 1, 0
	}
	if !t.RestoreLock(l, HeldLockHandover{Mode: g.mode, Flags: l.Flags, Since: t.now, Token: cmp.Or(g.token, t.currentToken(r)), PersistentID: g.id}) {
		panic("table: the host locks do not cover an adopted lock")
	}
	if l.Flags&queue.Persistent != 0 {
		t.proposePersist(l, nil) // its token
	} else {
		t.EndPersistence(l)
	}
	t.announceGrant(l, false)
}

// refuseAdoptions refuses the adoptions of a session that ends. A lock that was adopted all the
// same becomes an orphan lock again.
func (t *Table) refuseAdoptions() {
	for _, pending := range t.pendingCommands {
		if g := pending.grant; g != nil && g.isAdoption {
			resetLock(g.lock)
			t.emit(Event{Kind: Refused, Lock: g.lock, Reason: NoLease})
		}
	}
	t.adoptionCount = 0
}
