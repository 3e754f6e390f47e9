package table

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A persistent lock is an ordinary lock in this table that also has a record in the replicated
// state. The table proposes each change to the record before any command that lowers a host lock,
// so the host locks always cover the record.
//
//	granted by the queues ── Persist ──► Persisting ── result ──► Granted
//
//	Granted ──┬─ Release ───── EndPersistence
//	          └─ MakeOrphan ── LeaveLock ──► Orphaned

// unpersistedGrant tracks a persistent lock that has been granted locally but is not yet recorded
// in the state. The grant is announced to the caller only once it has been recorded.
type unpersistedGrant struct {
	lock          *Lock
	ino           uint64
	id            uint32
	mode, oldMode queue.Mode
	wasPersistent bool
	isAdoption    bool
	token         uint64 // the existing token when adopting a keyed lock; 0: assign a new one
}

// IsPersistent reports whether the lock outlives its process.
func (l *Lock) IsPersistent() bool { return l.persistentID != 0 }

// IsPersisting reports whether the request has been granted locally, but the state has yet to
// record the persistent lock. Such a request cannot be cancelled.
func (l *Lock) IsPersisting() bool { return l.isPersisting }

// IsBecomingOrphan reports whether the lock has no process and is about to become an orphan lock.
func (l *Lock) IsBecomingOrphan() bool { return l.isBecomingOrphan }

// setFlags sets the flags of a held lock. The Persistent flag is always taken from l.IsPersistent,
// and not from the argument.
func (l *Lock) setFlags(flags queue.Flags) {
	l.Flags = flags &^ queue.Persistent
	if l.IsPersistent() {
		l.Flags |= queue.Persistent
	}
}

// needsRecord reports whether converting l must wait for the state to record the change. That is
// the case if the conversion makes l persistent, or strengthens a persistent lock.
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

// Persist makes a held lock persistent with the given hold options, or replaces the options of a
// hold. The lock keeps its token. The result arrives as an event, as it does for a conversion. l
// must not have a pending request.
func (t *Table) Persist(l *Lock, terms *statepb.Terms) {
	t.mustBeConvertible(l)
	l.Flags |= queue.Persistent
	t.startPersisting(l, l.Mode).Terms = terms
	t.processChanges()
}

// startPersisting proposes a command that records a newly granted lock as persistent, and emits a
// Persisting event. It returns the command so that the caller can add hold options.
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

// proposePersist proposes a command that records l's current mode and token in the state. g is the
// local grant that depends on this command, or nil if there is none.
func (t *Table) proposePersist(l *Lock, g *unpersistedGrant) *statepb.Persist {
	op := &statepb.Persist{Ino: l.Ino, Id: l.persistentID, Mode: uint32(l.Mode), Token: l.Token, Holder: &statepb.Holder{Pid: l.PID, Uid: l.UID}}
	t.propose(pendingCommand{command: &statepb.Command{Op: &statepb.Command_Persist{Persist: op}}, grant: g, changesRecord: true})
	return op
}

// finishPersisting grants or refuses the request that was waiting for a Persist or Adopt command,
// according to the command's result code.
func (t *Table) finishPersisting(pending pendingCommand, code state.Code) {
	g := pending.grant
	l := g.lock
	switch {
	case g.isAdoption:
		t.finishAdoption(g, pending.steps, code)
		return
	case l.persistentID != g.id: // released or orphaned in the meantime
		return
	}

	l.isPersisting = false
	if code == state.OK {
		t.announceGrant(l, g.oldMode != queue.None)
		return
	}

	// The state refused the record, so undo the local grant.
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

// findResult infers whether the command to make g's lock persistent succeeded, by looking for the
// lock in the state. It is needed when the host has missed the command's result because it restored
// a snapshot.
func (g *unpersistedGrant) findResult(v *state.View, session uint64) state.Code {
	if p := v.PersistentLock(state.PersistentKey{Ino: g.ino, Session: session, ID: uint64(g.id)}); p != nil && p.Mode == g.mode {
		return state.OK
	}
	return state.Busy
}

// refusalOf returns the Reason for refusing a request whose Persist or Adopt command has failed.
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

// EndPersistence turns a persistent lock into an ordinary one. The lock must have no conversion
// pending.
func (t *Table) EndPersistence(l *Lock) {
	if !l.IsPersistent() {
		return
	}
	op := &statepb.EndPersistence{Ino: l.Ino, Id: l.persistentID}
	t.propose(pendingCommand{command: &statepb.Command{Op: &statepb.Command_EndPersistence{EndPersistence: op}}, changesRecord: true})
	l.forgetRecord()
}

func (l *Lock) forgetRecord() {
	l.persistentID = 0
	l.isPersisting = false
	l.isBecomingOrphan = false
	l.Flags &^= queue.Persistent
}

// MakeOrphan starts turning the persistent lock l into an orphan. A substitute replaces l until the
// table emits an Orphaned event. The caller provides the substitute, which must be an unused Lock
// for the same resource.
//
// One process may lock a directory and a file below it in conflicting modes, but an orphan belongs
// to no process. The event is therefore delayed until any such conflicting locks are released.
func (t *Table) MakeOrphan(l, substitute *Lock) {
	if !l.IsPersistent() {
		panic("table: MakeOrphan of a lock that is not persistent")
	}
	t.replaceWithSubstitute(l, substitute, true)
}

// Substitute removes l from the table and transfers its grant, token and persistent record to the
// given substitute, an unused Lock for the same resource. This lets the lock outlast its descriptor
// until its holder is dead. No process can release a substitute, so it is excluded from deadlock
// detection.
func (t *Table) Substitute(l, substitute *Lock) { t.replaceWithSubstitute(l, substitute, false) }

func (t *Table) replaceWithSubstitute(l, substitute *Lock, isLeaving bool) {
	held := l.Export()
	held.Flags, held.IsLeaving = queue.NoDlckBlk, isLeaving
	if l.IsPersistent() {
		held.Flags |= queue.Persistent
	}
	// Add the substitute before releasing l, so that no waiter is granted in between.
	if !t.RestoreLock(substitute, held) {
		panic("table: a lock to substitute is not held")
	}
	l.forgetRecord()
	t.Release(l)
}

// An orphanBlocker identifies a host lock that keeps a persistent lock from becoming an orphan.
// Orphans belong to no host, so this host must first lower any host lock that would conflict with
// the new orphan. An orphanBlocker consists of the resource with the conflict, and the mode that
// the orphan needs there.
type orphanBlocker struct {
	resource *resource
	mode     queue.Mode
}

// isActive reports whether it is still too early to create an orphan that needs o.mode on
// o.resource. The host lock there cannot be lowered while a local lock or intent conflicts with
// that mode, or while an adoption is pending.
func (o orphanBlocker) isActive() bool {
	return o.resource.q.HasOverlap(o.mode) || o.resource.adoptions > 0
}

// findOrphanBlocker returns the first host lock that keeps l from becoming an orphan, if any. It
// checks l's resource, and then each ancestor up to the root.
func (l *Lock) findOrphanBlocker() (_ orphanBlocker, ok bool) {
	for r, mode := range l.resource.modesOnPath(l.Mode) {
		if o := (orphanBlocker{r, mode}); o.isActive() {
			return o, true
		}
	}
	return orphanBlocker{}, false
}

// proposePendingOrphans proposes to turn each lock in t.pendingOrphans into an orphan. A lock that
// cannot become an orphan yet (see orphanBlocker) is moved to t.blockedOrphans instead.
func (t *Table) proposePendingOrphans() {
	for i := 0; i < len(t.pendingOrphans); i++ { // orphaning one lock may append others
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

// blockOrphan postpones turning l into an orphan. l stays in blockedOrphans until o.isActive
// returns false.
func (t *Table) blockOrphan(l *Lock, o orphanBlocker) {
	list := t.blockedOrphans[o]
	// Before growing the list, drop revoked locks and the duplicates that a move leaves behind.
	if len(list) == cap(list) {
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

// recheckOrphanBlockers retries the persistent locks that could not become orphans because of a
// conflict on r. If the conflict is gone, it queues them again for proposePendingOrphans.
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
	// The command also lowers the host locks on the path. Lower the ceilings before releasing l, so
	// that no local waiter is granted a mode that conflicts with the orphan.
	for r, mode := range l.resource.modesOnPath(l.Mode) {
		r.host.keptMode = queue.Meet(r.host.effectiveMode(), mode.StrongestCompatible())
		r.host.pendingLowers++
		// lowering the ceiling cannot grant anything
		r.q.SetCeiling(queue.Meet(r.q.Ceiling(), r.host.keptMode))
		t.markDirty(r)
		pending.steps = append(pending.steps, commandStep{resource: r})
	}

	t.propose(pending)
	l.forgetRecord()
	t.releaseGrant(l)
	t.emit(Event{Kind: Orphaned, Lock: l})
}

// IsChangingRecords reports whether a command that changes a persistent lock's record is still
// pending. The session cannot be handed over until all such commands have finished.
func (t *Table) IsChangingRecords() bool {
	return slices.ContainsFunc(t.pendingCommands, func(p pendingCommand) bool { return p.changesRecord })
}
