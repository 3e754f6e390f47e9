package state

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A lock moves between a session and OrphanHolder within a single command. The new holder gets its
// host locks before the old one lowers its own, so no waiting request can be granted in between.

func (s *State) leaveLock(op *statepb.LeaveLock, done *Change) {
	done.Ino = op.Ino
	if !s.orphanPersistentLock(PersistentKey{Ino: op.Ino, Session: done.Session, ID: uint64(op.Id)}) {
		done.Code = NotFound
	}
}

// orphanPersistentLock turns a persistent lock into an orphan lock, and reports whether the lock
// exists. An orphan does not belong to its former session, so that session's host locks could
// conflict with it. They are lowered until they are compatible.
func (s *State) orphanPersistentLock(key PersistentKey) bool {
	p := s.makeOrphanLock(key)
	if p == nil {
		return false
	}
	for ino, mode := range s.cur.modesOnPath(p) {
		c := s.writableLock(ino)
		have := c.q.GrantedMode(key.Session)
		s.lowerLock(ino, c, key.Session, have, queue.Meet(have, mode.StrongestCompatible()))
		s.storeContended(ino, c)
	}
	s.refuseTryLocksFor(p)
	return true
}

// makeOrphanLock turns a persistent lock into an orphan lock and returns it, or returns nil if
// there is no such lock. The caller must then lower the former session's host locks.
func (s *State) makeOrphanLock(key PersistentKey) *PersistentLock {
	p, ok := s.deletePersistent(key)
	if !ok {
		return nil
	}
	p.Session = OrphanHolder
	p.ID = s.nextGrantSeq()
	p.Since = max(p.Since, s.commandTime)
	s.addPersistent(&p)
	for ino := range s.cur.modesOnPath(&p) {
		c := s.writableLock(ino)
		c.q.RestoreGrant(queue.Request[uint64]{Holder: OrphanHolder, Mode: s.persistentModes.neededMode(ino, OrphanHolder)})
		if c.findHolder(OrphanHolder) == nil {
			c.setHolder(lockHolder{session: OrphanHolder, grantSeq: p.ID})
		}
		c.noteChange(OrphanHolder)
		s.storeContended(ino, c)
	}
	return &p
}

// refuseTryLocksFor refuses the pending try-locks that a new orphan lock blocks. A try-lock waits
// for the holder's host to reply to a recall. No host replies for an orphan lock, so these
// try-locks would otherwise wait forever.
func (s *State) refuseTryLocksFor(p *PersistentLock) {
	for ino := range s.cur.modesOnPath(p) {
		if l, _ := s.cur.locks.Get(ino); l.contended == nil || l.contended.tryLockCount == 0 {
			continue
		}
		for _, x := range slices.Collect(s.cur.HostLocks(ino)) {
			if x.IsTryLock && s.cur.HostWaitSince(ino, x.Session) != 0 {
				s.refuseTryLock(&statepb.InUse{Ino: ino, Waiter: x.Session}, &Change{Session: OrphanHolder})
			}
		}
	}
}

func (s *State) adoptLock(op *statepb.Adopt, done *Change) {
	if len(op.Path) == 0 || op.Id == 0 || len(op.Holder.GetComm()) > maxComm {
		done.Code = Invalid
		return
	}
	done.Ino = op.Path[len(op.Path)-1]
	orphan := s.cur.PersistentLock(PersistentKey{Ino: done.Ino, Session: OrphanHolder, ID: op.OrphanId})
	done.Code = s.checkAdoption(op, orphan, done.Session)
	if done.Code != OK {
		return
	}

	// Give the session its host locks before removing the orphan lock, so that no waiter is granted
	// in between.
	for ino, mode := range s.cur.modesOnPath(orphan) {
		s.withdrawWait(ino, done.Session)
		c := s.writableLock(ino)
		have := c.q.GrantedMode(done.Session)
		if ino == orphan.Ino || !have.Covers(mode) { // the resource itself always needs a new token
			c.q.RestoreGrant(queue.Request[uint64]{Holder: done.Session, Mode: queue.Join(have, mode)})
			s.recordGrant(ino, c, done.Session, queue.Join(have, mode), false)
		}
		s.storeRequest(ino, c, done.Session, have != queue.None)
	}

	p := *orphan
	x := s.writableSession(done.Session)
	p.Session = done.Session
	p.ID = uint64(op.Id)
	p.Since = s.commandTime
	p.Options = p.Options.forSession(x.TTL)
	p.setHolder(x.Host, op.Holder)
	s.addPersistent(&p)
	s.removeOrphanLock(orphan)
}

// checkAdoption returns OK if the session may adopt the given orphan lock, which may be nil.
// Otherwise it returns the reason for refusing.
func (s *State) checkAdoption(op *statepb.Adopt, orphan *PersistentLock, session uint64) Code {
	switch {
	case orphan == nil || uint32(orphan.Mode) != op.Mode || orphan.Key() != op.Key:
		return NotFound
	case !slices.Equal(op.Path, s.cur.Ancestors(nil, orphan.Ino)):
		return NotFound
	case s.cur.PersistentLock(PersistentKey{Ino: orphan.Ino, Session: session, ID: uint64(op.Id)}) != nil:
		return Exists
	case s.writableSession(session).Locks+uint64(len(op.Path)) > s.cur.limits.HostLocks:
		return TooMany
	}
	for ino, mode := range s.cur.modesOnPath(orphan) {
		if !s.cur.ceilingOf(ino).Covers(mode) {
			return Busy
		}
	}
	return OK
}

func (s *State) revokeOrphanLock(op *statepb.RevokeOrphanLock, done *Change) {
	done.Ino = op.Ino
	p := s.cur.PersistentLock(PersistentKey{Ino: op.Ino, Session: OrphanHolder, ID: op.OrphanId})
	if p == nil {
		done.Code = NotFound
		return
	}
	if p.Key() != 0 {
		done.Code = Busy
		return
	}
	if p.Mode.Writes() {
		s.markInvalid(p.Ino, done.Session)
	}
	s.removeOrphanLock(p)
}

// removeOrphanLock removes an orphan lock and grants the requests that waited for it.
func (s *State) removeOrphanLock(p *PersistentLock) {
	s.deletePersistent(p.PersistentKey)
	for ino := range s.cur.modesOnPath(p) {
		c := s.writableLock(ino)
		s.recordGrants(ino, c, c.lower(OrphanHolder, s.persistentModes.neededMode(ino, OrphanHolder)))
		s.storeContended(ino, c)
	}
}
