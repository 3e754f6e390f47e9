package table

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A persistent lock is a lock of this table like any other, of which the state has a record. The
// table proposes each change of the record before any command that lowers a host lock, so the host
// locks always cover it.
//
//	granted by the queues ── Persist ──► Recording ── answer ──► Granted
//
//	Granted ──┬─ Release ── EndPersistence
//	          └─ Leave ──── LeaveLock ──► Left

// unpersistedGrant is a grant that the caller learns of when the state has recorded it.
type unpersistedGrant struct {
	lock          *Lock
	ino           uint64
	id            uint32
	mode, oldMode queue.Mode
	wasPersistent bool
	isAdoption    bool
	token         uint64 // of a keyed lock that is reclaimed; 0: the lock gets a new one
}

// IsPersistent reports whether the lock outlives its process.
func (l *Lock) IsPersistent() bool { return l.persistentID != 0 }

// IsPersisting reports whether the lock's request waits for nothing but its record in the state. It
// cannot be cancelled then.
func (l *Lock) IsPersisting() bool { return l.isPersisting }

// IsBecomingOrphan reports whether the lock has no process and is about to become an orphan lock.
func (l *Lock) IsBecomingOrphan() bool { return l.isBecomingOrphan }

// setFlags sets the flags of a held lock. Persistent is among them exactly if the lock is
// persistent.
func (l *Lock) setFlags(flags queue.Flags) {
	l.Flags = flags &^ queue.Persistent
	if l.IsPersistent() {
		l.Flags |= queue.Persistent
	}
}

// needsRecord reports whether a conversion is complete only when the state has recorded it.
func (l *Lock) needsRecord(mode queue.Mode, flags queue.Flags) bool {
	if l.IsPersistent() {
		return !l.Mode.Covers(mode)
	}
	return flags&queue.Persistent != 0
}

func (t *Table) nextPersistentID() uint32 {
	t.lastPersistentID = max(t.lastPersistentID+1, 1)
	return t.lastPersistentID
}

// PersistentID returns the ID of the lock's record in the state, or 0 for an ordinary lock.
func (l *Lock) PersistentID() uint32 { return l.persistentID }

// Persist makes a held lock persistent, with terms, or replaces the terms of a hold. The lock must
// not wait. It keeps its token. The answer is an event, as for a conversion.
func (t *Table) Persist(l *Lock, terms *statepb.Terms) {
	t.mustBeConvertible(l)
	l.Flags |= queue.Persistent
	t.startPersisting(l, l.Mode).Terms = terms
	t.processChanges()
}

// startPersisting proposes the record of a lock that the queues have just granted, and returns the
// command.
func (t *Table) startPersisting(l *Lock, oldMode queue.Mode) *statepb.Persist {
	g := &unpersistedGrant{lock: l, ino: l.Ino, mode: l.Mode, oldMode: oldMode, wasPersistent: l.IsPersistent()}
	if !l.IsPersistent() {
		l.persistentID = t.nextPersistentID()
	}
	g.id, l.isPersisting = l.persistentID, true
	op := t.proposePersist(l, g)
	t.emit(Event{Kind: Persisting, Lock: l})
	return op
}

// proposePersist proposes to record the present mode and token of a lock. g is nil if no request
// waits for that.
func (t *Table) proposePersist(l *Lock, g *unpersistedGrant) *statepb.Persist {
	op := &statepb.Persist{Ino: l.Ino, Id: l.persistentID, Mode: uint32(l.Mode), Token: l.Token, Holder: &statepb.Holder{Pid: l.PID, Uid: l.UID}}
	t.propose(pendingCommand{command: &statepb.Command{Op: &statepb.Command_Persist{Persist: op}}, grant: g, changesRecord: true})
	return op
}

// finishPersisting ends the request of a command that the state has answered.
func (t *Table) finishPersisting(pending pendingCommand, code state.Code) {
	g := pending.grant
	l := g.lock
	switch {
	case g.isAdoption:
		t.finishAdoption(g, pending.steps, code)
		return
	case l.persistentID != g.id: // it was released or left meanwhile
		return
	}
	l.isPersisting = false
	if code == state.OK {
		t.announceGrant(l, g.oldMode != queue.None)
		return
	}
	if !g.wasPersistent {
		l.persistentID = 0
	}
	if g.oldMode == queue.None {
		t.releaseGrant(l)
	} else {
		t.convertDown(l, queue.Meet(g.oldMode, g.mode))
		l.setFlags(l.Flags)
	}
	t.emit(Event{Kind: Refused, Lock: l, Mode: l.Mode, Reason: refusalOf(code)})
	if l.IsHeld() {
		t.notifyFirstBlocked(l)
	}
}

// findResult returns the answer to the command of a grant, for a host that has missed it.
func (g *unpersistedGrant) findResult(v *state.View, session uint64) state.Code {
	if p := v.PersistentLock(state.PersistentKey{Ino: g.ino, Session: session, ID: uint64(g.id)}); p != nil && p.Mode == g.mode {
		return state.OK
	}
	return state.Busy
}

// refusalOf returns the reason for a request whose record the state has refused.
func refusalOf(code state.Code) Reason {
	switch code {
	case state.TooMany:
		return NoLocks
	case state.NotFound:
		return NotFound
	case state.Deadlock:
		return Overlap
	}
	return Busy
}

// EndPersistence makes a persistent lock an ordinary one. No conversion of it may be under way.
func (t *Table) EndPersistence(l *Lock) {
	if !l.IsPersistent() {
		return
	}
	op := &statepb.EndPersistence{Ino: l.Ino, Id: l.persistentID}
	t.propose(pendingCommand{command: &statepb.Command{Op: &statepb.Command_EndPersistence{EndPersistence: op}}, changesRecord: true})
	l.forgetRecord()
}

func (l *Lock) forgetRecord() {
	l.persistentID, l.isPersisting, l.isBecomingOrphan = 0, false, false
	l.Flags &^= queue.Persistent
}

// MakeOrphan makes an orphan lock of a persistent lock, and takes l out of the table. substitute is an
// unused Lock of the same resource. The substitute holds the lock until the event Left. That event
// is delayed while the owner has another lock, above or below, that would conflict with the orphan
// lock.
func (t *Table) MakeOrphan(l, substitute *Lock) {
	if !l.IsPersistent() {
		panic("table: a lock to leave is not persistent")
	}
	t.replaceWithSubstitute(l, substitute, true)
}

// Substitute takes l out of the table, and lets an unused Lock of the same resource hold the lock
// in its place, with its token and its record. So the lock can outlast its descriptor until its
// holder is dead. No process can release it, so it is in no deadlock.
func (t *Table) Substitute(l, substitute *Lock) { t.replaceWithSubstitute(l, substitute, false) }

func (t *Table) replaceWithSubstitute(l, substitute *Lock, isLeaving bool) {
	held := l.Export()
	held.Flags, held.IsLeaving = queue.NoDlckBlk, isLeaving
	if l.IsPersistent() {
		held.Flags |= queue.Persistent
	}
	if !t.RestoreLock(substitute, held) {
		panic("table: a lock to substitute is not held")
	}
	l.forgetRecord()
	t.Release(l)
}

// orphanBlocker is the resource, and the mode there, that keeps locks from becoming orphan locks.
type orphanBlocker struct {
	resource *resource
	mode     queue.Mode
}

// isActive reports whether the host lock cannot be lowered until it is compatible with the mode.
func (o orphanBlocker) isActive() bool {
	return o.resource.q.HasOverlap(o.mode) || o.resource.adoptions > 0
}

// findOrphanBlocker returns the first obstacle of a lock on the way to the root.
func (l *Lock) findOrphanBlocker() (_ orphanBlocker, ok bool) {
	for r, mode := range l.resource.modesOnPath(l.Mode) {
		if o := (orphanBlocker{r, mode}); o.isActive() {
			return o, true
		}
	}
	return orphanBlocker{}, false
}

// proposePendingOrphans proposes LeaveLock for the leaving locks that are ready for it. The others are not
// looked at again until their obstacle has gone.
func (t *Table) proposePendingOrphans() {
	for i := 0; i < len(t.pendingOrphans); i++ { // each lock that leaves may add others
		l := t.pendingOrphans[i]
		if !l.isBecomingOrphan {
			continue
		}
		if o, ok := l.findOrphanBlocker(); ok {
			t.blockOrphan(l, o)
		} else {
			t.proposeOrphan(l)
		}
	}
	t.pendingOrphans = nil
}

// blockOrphan lets a leaving lock wait behind an obstacle.
func (t *Table) blockOrphan(l *Lock, o orphanBlocker) {
	list := t.blockedOrphans[o]
	if len(list) == cap(list) { // forget the locks that were revoked, or came again after a move
		isSeen := make(map[*Lock]bool, len(list))
		list = slices.DeleteFunc(list, func(x *Lock) bool {
			isNeedless := !x.isBecomingOrphan || isSeen[x]
			isSeen[x] = true
			return isNeedless
		})
		list = slices.Grow(list, len(list))
	}
	if t.blockedOrphans == nil {
		t.blockedOrphans = make(map[orphanBlocker][]*Lock)
	}
	t.blockedOrphans[o] = append(list, l)
}

// recheckOrphanBlockers gives the locks whose obstacle at r has gone back to leaveLocks.
func (t *Table) recheckOrphanBlockers(r *resource) {
	for mode := queue.NL; mode <= queue.EX && len(t.blockedOrphans) > 0; mode++ {
		if o := (orphanBlocker{r, mode}); !o.isActive() {
			t.pendingOrphans = append(t.pendingOrphans, t.blockedOrphans[o]...)
			delete(t.blockedOrphans, o)
		}
	}
}

func (t *Table) proposeOrphan(l *Lock) {
	op := &statepb.LeaveLock{Ino: l.Ino, Id: l.persistentID}
	pending := pendingCommand{command: &statepb.Command{Op: &statepb.Command_LeaveLock{LeaveLock: op}}, changesRecord: true}
	for r, mode := range l.resource.modesOnPath(l.Mode) {
		r.host.keptMode = queue.Meet(r.host.effectiveMode(), mode.StrongestCompatible())
		r.host.pendingLowers++
		// grants nothing: the ceiling falls
		r.q.SetCeiling(queue.Meet(r.q.Ceiling(), r.host.keptMode))
		t.markDirty(r)
		pending.steps = append(pending.steps, commandStep{resource: r})
	}
	t.propose(pending)
	l.forgetRecord()
	t.releaseGrant(l)
	t.emit(Event{Kind: Orphaned, Lock: l})
}

// IsChangingRecords reports whether a command about a persistent lock has no answer yet. Another
// table cannot take over then.
func (t *Table) IsChangingRecords() bool {
	return slices.ContainsFunc(t.pendingCommands, func(p pendingCommand) bool { return p.changesRecord })
}
