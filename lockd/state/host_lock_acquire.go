package state

import (
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

func (s *State) setLock(ino uint64, l resourceLock) {
	s.cur.locks.Set(ino, l)
	s.changedParts |= partRest
}

func (s *State) deleteLock(ino uint64) {
	s.cur.locks.Delete(ino)
	s.changedParts |= partRest
}

// addLockCount updates the counts and indexes when a session starts (by = 1) or stops (by = -1)
// holding or waiting for a host lock on ino.
func (s *State) addLockCount(session, ino uint64, by int) {
	s.sessionIndex.add(session, ino, by)
	s.setMark(ino, markLock|subtreeMark(session), by > 0)
	if x := s.writableSession(session); x != nil {
		x.Locks += uint64(by)
	}
}

// recordGrant records a grant to a session and emits HostGranted.
func (s *State) recordGrant(ino uint64, c *contendedLock, session uint64, mode queue.Mode, converted bool) {
	seq := s.nextGrantSeq()
	h := lockHolder{session: session, mode: mode}
	if old := c.findHolder(session); old != nil {
		h = *old
	}
	h.grantSeq = seq
	c.setHolder(h)
	c.dropWaiter(session)
	s.emit(Change{Kind: HostGranted, Session: session, Ino: ino, Mode: mode, GrantSeq: seq, Converted: converted})
	s.restartRounds(ino, session)
	if c.waiters.Len() > 0 {
		// The host's other waits may have been queued behind the one just granted.
		s.scheduleSearchesAt(ino, session)
	}
}

// recordGrants calls recordGrant for each grant that the queue returned.
func (s *State) recordGrants(ino uint64, c *contendedLock, gs []queue.Grant[uint64]) {
	for _, g := range gs {
		w := c.findWaiter(g.Holder)
		s.recordGrant(ino, c, g.Holder, g.Mode, w != nil && w.convert)
	}
}

func (s *State) acquireLocks(op *statepb.Acquire, done *Change) {
	if len(op.Comm) > maxComm {
		done.Code = Invalid
		return
	}
	for _, step := range op.Steps {
		done.Ino = step.GetIno()
		done.Wanted = queue.Mode(min(step.GetWant(), 255))
		done.Code = s.acquireLock(step, op, done.Session)
		if done.Code != OK {
			return
		}
	}
}

// acquireLock executes the part of an Acquire command that concerns one resource. It either raises
// the host lock or queues the request.
func (s *State) acquireLock(op *statepb.Step, of *statepb.Acquire, session uint64) Code {
	if op.GetWant() > uint32(queue.EX) || op.GetKeep() > uint32(queue.EX) {
		return Invalid
	}
	want, keep := queue.Mode(op.Want), queue.Mode(op.Keep)
	if !want.Valid() || !want.Covers(keep) {
		return Invalid
	}

	if s.writableNode(op.Ino, session) == nil {
		return NotFound
	}

	l, ok := s.cur.locks.Get(op.Ino)
	have := l.grantedMode(session)
	if queue.Flags(op.Flags)&queue.Expedite != 0 && l.involves(session) {
		if want != queue.NL {
			return Invalid
		}
		s.grantNullLock(op.Ino, session, have)
		return OK
	}

	if !have.Covers(keep) {
		return NotHolder
	}
	if !keep.Covers(s.persistentModes.neededMode(op.Ino, session)) {
		return Invalid
	}
	if !l.involves(session) && s.writableSession(session).Locks >= s.cur.limits.HostLocks {
		return TooMany
	}

	if !ok || l.isSoleLockOf(session) { // no other session is involved
		s.setSoleLock(op.Ino, session, want)
		return OK
	}
	return s.requestContended(op, session, lockRequest{
		keep: keep, want: want, have: have, flags: queue.Flags(op.Flags), pid: of.Pid, comm: string(of.Comm),
	})
}

// lockRequest holds the validated parameters for one resource in an Acquire command.
type lockRequest struct {
	keep, want, have queue.Mode
	flags            queue.Flags
	pid              uint32
	comm             string
}

// requestContended requests a host lock on a resource that other sessions hold or are waiting for.
// An Acquire command can cover several resources, and op is the part for this one.
func (s *State) requestContended(op *statepb.Step, session uint64, a lockRequest) Code {
	c := s.writableLock(op.Ino)
	had := c.involves(session)
	try := a.flags&queue.Try != 0

	if w := c.findWaiter(session); w != nil {
		if c.q.WantedMode(session) == a.want && w.convert == op.Convert && w.isTryLock == try {
			repeated := *w
			repeated.pid, repeated.comm = a.pid, a.comm
			c.setWaiter(repeated)
			// A repeated request keeps its position in the queue.
			s.lowerLock(op.Ino, c, session, a.have, a.keep)
			code := c.requestCode(session)
			s.storeRequest(op.Ino, c, session, had)
			return code
		}
		s.cancelWaiter(op.Ino, c, session)
	}

	s.lowerLock(op.Ino, c, session, a.have, a.keep)
	r := queue.Request[uint64]{Holder: session, Mode: a.want, Flags: a.flags & queue.StateRequestMask}
	convert := op.Convert && a.keep != queue.None
	var out queue.Outcome
	var mode queue.Mode
	var gs []queue.Grant[uint64]
	if convert {
		out, mode, gs = c.q.Convert(r)
	} else {
		out, mode = c.q.Request(r)
	}

	switch out {
	case queue.Granted:
		s.recordGrant(op.Ino, c, session, mode, convert)
	case queue.Waiting:
		c.setWaiter(lockWaiter{session: session, since: s.entryIndex, isTryLock: try, convert: convert, pid: a.pid, comm: a.comm})
		if convert && a.flags&queue.QueCvt == 0 {
			s.promoteConversion(op.Ino, c, session)
		}
		s.scheduleSearchesAt(op.Ino, session)
		if try && s.mustRefuseTryLock(c, session) {
			c.dropWaiter(session)
			gs, _ = c.q.Cancel(session)
			out = queue.Refused
		}
	}

	s.recordGrants(op.Ino, c, gs)
	code := c.requestCode(session)
	s.storeRequest(op.Ino, c, session, had)
	if out == queue.Refused {
		return Busy
	}
	return code
}

// promoteConversion moves a session's waiting conversion to the head of the queue if the session's
// lock is blocking an earlier conversion. It reports whether it did; see [queue.Queue.Promote].
func (s *State) promoteConversion(ino uint64, c *contendedLock, session uint64) bool {
	if !s.cur.PromotesConversions() {
		return false
	}
	grants, isMoved := c.q.Promote(session)
	if isMoved {
		c.noteChange(session)
		s.recordGrants(ino, c, grants)
	}
	return isMoved
}

// grantNullLock grants NL to a session that is waiting for a stronger mode, so that its host can
// grant NL locks to processes in the meantime. The stronger request keeps waiting. Nothing happens
// if the session already holds a lock on the resource.
func (s *State) grantNullLock(ino, session uint64, have queue.Mode) {
	if have != queue.None {
		return
	}
	c := s.writableLock(ino)
	if _, ok := c.q.TryGrant(queue.Request[uint64]{Holder: session, Mode: queue.NL}); !ok {
		panic("lockfs: state: the queue refused a lock of mode NL")
	}
	seq := s.nextGrantSeq()
	c.setHolder(lockHolder{session: session, grantSeq: seq})
	s.emit(Change{Kind: HostGranted, Session: session, Ino: ino, Mode: queue.NL, GrantSeq: seq})
	s.storeContended(ino, c)
}

// requestCode returns Waiting if the session is waiting for the lock, and OK otherwise.
func (c *contendedLock) requestCode(session uint64) Code {
	if c.findWaiter(session) != nil {
		return Waiting
	}
	return OK
}

// storeRequest stores c, the lock state of a resource, after a session's lock or request has
// changed. It also updates that session's lock count. Pass had=true if the session was a holder or
// waiter before.
func (s *State) storeRequest(ino uint64, c *contendedLock, session uint64, had bool) {
	if has := c.involves(session); has && !had {
		s.addLockCount(session, ino, 1)
	} else if had && !has {
		s.addLockCount(session, ino, -1)
	}
	s.storeContended(ino, c)
}

// mustRefuseTryLock reports whether the session's waiting request is blocked by something that a
// recall cannot clear: a conflicting ordinary request ahead of it, an orphan lock, or a lock delay.
func (s *State) mustRefuseTryLock(c *contendedLock, session uint64) bool {
	want := c.q.WantedMode(session)
	s.spendSteps(c.holders.Len() + c.waiters.Len())
	for b := range c.q.Blockers(session) {
		switch {
		case b.Ceiling, b.Holder == OrphanHolder:
			return true
		case b.Waiting && !queue.Compatible(b.Mode, want) && !c.findWaiter(b.Holder).isTryLock:
			return true
		}
	}
	return false
}

// canRaise reports whether a session's host lock can be raised immediately to cover the given mode.
func (s *State) canRaise(ino, session uint64, mode queue.Mode) bool {
	l, ok := s.cur.locks.Get(ino)
	switch {
	case !ok || l.grantedMode(session).Covers(mode):
		return true
	case l.contended == nil:
		return l.holder == session || queue.Compatible(l.mode, mode)
	}
	for range l.contended.q.BlockersOf(queue.Request[uint64]{Holder: session, Mode: mode}, false) {
		s.spendSteps(l.contended.holders.Len())
		return false
	}
	return true
}

// raiseLock raises a session's host lock to cover the mode. canRaise must have returned true.
func (s *State) raiseLock(ino, session uint64, mode queue.Mode) {
	l, ok := s.cur.locks.Get(ino)
	have := l.grantedMode(session)
	switch {
	case have.Covers(mode):
	case !ok || l.isSoleLockOf(session):
		s.setSoleLock(ino, session, queue.Join(have, mode))
	default:
		c := s.writableLock(ino)
		had := c.involves(session)
		m, ok := c.q.TryGrant(queue.Request[uint64]{Holder: session, Mode: mode})
		if !ok {
			panic("lockfs: state: the queue refused a lock that canRaise allowed")
		}
		s.recordGrant(ino, c, session, m, false)
		s.storeRequest(ino, c, session, had)
	}
}

// setSoleLock grants a host lock in the given mode to a session. No other session may hold or be
// waiting for the resource.
func (s *State) setSoleLock(ino, session uint64, mode queue.Mode) {
	old, ok := s.cur.locks.Get(ino)
	if !ok {
		s.addLockCount(session, ino, 1)
	}
	seq := s.nextGrantSeq()
	s.setLock(ino, resourceLock{holder: session, grantSeq: seq, mode: mode, removable: old.removable})
	s.emit(Change{Kind: HostGranted, Session: session, Ino: ino, Mode: mode, GrantSeq: seq})
}
