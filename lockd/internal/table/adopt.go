package table

import (
	"cmp"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Adopt makes l the holder of an orphan lock on l's resource. The result arrives as a Granted or
// Refused event, and the caller must not use l until then. The lock stays persistent only if flags
// include Persistent. A keyed lock keeps its token, because its holder never stopped using it.
//
// An adoption bypasses the queues, because the requests in them may be waiting for this very lock.
// The state simply raises the host locks on the resource and its ancestors. Until the result
// arrives, the table grants nothing under the raised modes, and proposes no other change to those
// host locks.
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

// maxAdoptions limits how many adoptions of orphan locks may be in flight, so that the counter
// resource.adoptions fits in 16 bits.
const maxAdoptions = 1<<16 - 1

// checkAdoption returns the reason why l cannot adopt a lock on r right now, or 0 if it can. r is
// nil if the resource does not exist.
func (t *Table) checkAdoption(l *Lock, r *resource) Reason {
	if r == nil {
		return NotFound
	}
	t.markDirty(r) // r may have just been created, and must be cleaned up if unused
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

// finishAdoption grants or refuses an adoption, according to the state's result code.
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
		a.host.keptMode = queue.Join(a.host.keptMode, mode)    // other adoptions may be in flight
		a.host.raiseMode, a.host.raiseWaiter = queue.None, nil // the state cancelled the raise
		a.host.grantCount++
	}
	// The adoption's raise was logged after all earlier commands, so it satisfies
	// RequireLoggedGrant.
	if g.mode.Writes() {
		r.host.tokenCount, r.host.ignoredRaises = 1, 0
	}

	if !t.RestoreLock(l, HeldLockHandover{Mode: g.mode, Flags: l.Flags, Since: t.now, Token: cmp.Or(g.token, t.currentToken(r)), PersistentID: g.id}) {
		panic("table: the host locks do not cover an adopted lock")
	}
	if l.Flags&queue.Persistent != 0 {
		t.proposePersist(l, nil) // record the token in the state
	} else {
		t.EndPersistence(l)
	}
	t.announceGrant(l, false)
}

// refuseAdoptions is called when the session ends, and refuses all adoptions that are in flight. If
// the state has already applied one of them, that lock becomes an orphan again.
func (t *Table) refuseAdoptions() {
	for _, pending := range t.pendingCommands {
		if g := pending.grant; g != nil && g.isAdoption {
			resetLock(g.lock)
			t.emit(Event{Kind: Refused, Lock: g.lock, Reason: NoLease})
		}
	}
	t.adoptionCount = 0
}
