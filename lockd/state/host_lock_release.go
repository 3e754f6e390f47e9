package state

import (
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

func (s *State) releaseLock(op *statepb.Release, done *Change) {
	l, _ := s.cur.locks.Get(op.Ino)
	have := l.grantedMode(done.Session)
	done.Ino = op.Ino
	switch keep := queue.Mode(min(op.Keep, 255)); {
	case keep > queue.EX, !keep.Covers(s.persistentModes.neededMode(op.Ino, done.Session)):
		done.Code = Invalid
	case !have.Covers(keep):
		done.Code = NotHolder
	case have == keep:
	case l.contended == nil && keep != queue.None:
		l.mode = keep
		s.setLock(op.Ino, l)
		s.emit(Change{Kind: HostLowered, Session: done.Session, Ino: op.Ino, Mode: keep})
	case l.contended == nil:
		s.deleteLock(op.Ino)
		s.addLockCount(done.Session, op.Ino, -1)
		s.emit(Change{Kind: HostLowered, Session: done.Session, Ino: op.Ino})
		s.removeIfEphemeral(op.Ino)
	default:
		c := s.writableLock(op.Ino)
		s.lowerLock(op.Ino, c, done.Session, have, keep)
		s.storeRequest(op.Ino, c, done.Session, true)
	}
}

// lowerLock lowers a session's host lock on a contended resource from mode `have` to mode `keep`.
// It records any grants that result.
func (s *State) lowerLock(ino uint64, c *contendedLock, session uint64, have, keep queue.Mode) {
	if have == keep {
		return
	}

	s.emit(Change{Kind: HostLowered, Session: session, Ino: ino, Mode: keep})
	w := c.findWaiter(session)
	if w != nil && w.convert {
		defer s.promoteBlockedBy(ino, c, have)
	}
	if keep != queue.None || w == nil || !w.convert {
		s.recordGrants(ino, c, c.lower(session, keep))
		return
	}

	// The lock that was being converted has been released, so the conversion becomes a new request
	// at the back of the queue.
	r := queue.Request[uint64]{Holder: session, Mode: c.q.WantedMode(session)}
	c.dropHolder(session)
	request := *w
	request.convert = false
	c.setWaiter(request)
	s.recordGrants(ino, c, c.q.Release(session))
	if out, mode := c.q.Request(r); out == queue.Granted {
		s.recordGrant(ino, c, session, mode, false)
	}
	s.scheduleSearchesAt(ino, session)
}

// promoteBlockedBy gives the conversions that a session was blocking another chance to be promoted
// (see [queue.Queue.Promote]). Two conversions that block each other cannot be promoted. That may
// change when one of their sessions withdraws its conversion or lowers its lock. mode is the mode
// that this session held before.
//
// The QueCvt flag is ignored here. Snapshots do not preserve it, so hosts would disagree if the
// result depended on it.
func (s *State) promoteBlockedBy(ino uint64, c *contendedLock, mode queue.Mode) {
	if !s.cur.PromotesConversions() {
		return
	}
	for e := range c.q.WaitingEntries() {
		s.spendSteps(1)
		if !e.Convert {
			return
		}
		if !queue.Compatible(mode, e.Wanted) && s.promoteConversion(ino, c, e.Holder) {
			s.scheduleSearchesAt(ino, e.Holder)
			return
		}
	}
}

func (s *State) cancelWait(op *statepb.Cancel, done *Change) {
	done.Ino = op.Ino
	s.withdrawWait(op.Ino, done.Session)
}

// withdrawWait cancels a session's waiting request, if any. Its granted lock is unaffected.
func (s *State) withdrawWait(ino, session uint64) {
	l, _ := s.cur.locks.Get(ino)
	if l.contended == nil || l.contended.findWaiter(session) == nil {
		return
	}
	c := s.writableLock(ino)
	s.cancelWaiter(ino, c, session)
	s.storeRequest(ino, c, session, true)
	s.scheduleSearchesAt(ino, session) // other waits of this host may now be behind another host
}

// cancelWaiter removes a session's waiting request from c, and records the resulting grants.
func (s *State) cancelWaiter(ino uint64, c *contendedLock, session uint64) {
	wasConversion := c.findWaiter(session).convert
	c.dropWaiter(session)
	gs, _ := c.q.Cancel(session)
	s.recordGrants(ino, c, gs)
	if wasConversion {
		s.promoteBlockedBy(ino, c, c.q.GrantedMode(session))
	}
}

// dropSessionLock is called for a session that has ended. It releases the session's host lock on a
// resource and cancels its waiting request, if it has either.
func (s *State) dropSessionLock(ino, session uint64, reason Reason) {
	l, _ := s.cur.locks.Get(ino)
	if !l.involves(session) {
		return
	}

	s.addLockCount(session, ino, -1)
	// Erase or invalidate the value, and start the lock delay, before the release grants the lock to
	// the next waiter.
	if l.grantedMode(session).Writes() {
		s.eraseTermValue(ino, session)
	}
	c := s.invalidateAndDelay(ino, session, reason)
	switch {
	case c != nil:
	case l.contended == nil:
		s.deleteLock(ino)
		s.removeIfEphemeral(ino)
		return
	default:
		c = s.writableLock(ino)
	}

	c.dropHolder(session)
	c.dropWaiter(session)
	s.recordGrants(ino, c, c.q.Release(session))
	s.storeContended(ino, c)
}

// invalidateAndDelay protects a resource after its holder's session has ended. It marks the value
// invalid if the session held PW or EX, and starts the resource's lock delay, if any. Neither
// happens if the host closed the session itself.
//
// A non-nil result is a modified lock, which the caller must save with storeContended.
func (s *State) invalidateAndDelay(ino, session uint64, reason Reason) *contendedLock {
	mode := s.cur.HostLock(ino, session)
	if reason == ReasonLeft {
		return nil
	}

	if mode.Writes() {
		s.markInvalid(ino, session)
	}
	if s.cur.mayDelayPaths() {
		s.delayPath(ino, session)
	}

	if s.cur.HasInheritedLockDelays() || mode <= queue.NL {
		return nil
	}
	delay := s.cur.Node(ino).ownProtection().delay
	if delay == 0 {
		return nil
	}
	c := s.writableLock(ino)
	s.startLockDelay(ino, session, c, int64(delay), lockDelayCeiling)
	return c
}

// dropNodeLocks discards the locks, waiting requests and reports of a removed node.
func (s *State) dropNodeLocks(ino uint64) {
	s.dropNodeReports(ino)
	l, ok := s.cur.locks.Get(ino)
	if !ok {
		return
	}

	s.deleteLock(ino)
	if l.contended == nil {
		s.addLockCount(l.holder, ino, -1)
		return
	}
	for h := range l.contended.holders.Values {
		s.addLockCount(h.session, ino, -1)
	}
	for w := range l.contended.waiters.Values {
		if l.contended.findHolder(w.session) == nil {
			s.addLockCount(w.session, ino, -1)
		}
	}

	if _, found := s.cur.delays.Delete(ino); found {
		s.changedParts |= partRest
	}
}
