package state

import "github.com/lockfs/lockfs/lockd/queue"

// lockDelay is the lock delay of a resource whose holder's session ended. It is measured by the leader's clock, which renewals
// carry, and begins with the first renewal after the session's end. A new leader has another clock, so the delay then begins anew
// and is never too short. Under one leader it is too long by at most the interval between renewals.
type lockDelay struct {
	duration int64  // ns, from the node's attribute
	until    int64  // end by the leader's clock; 0: not known yet
	clockID  uint64 // the clock by which until is measured
}

func (s *State) startLockDelay(ino, session uint64, d int64) {
	if _, found := s.cur.delays.Set(ino, lockDelay{duration: d}); !found {
		s.emit(Change{Kind: LockDelayStarted, Ino: ino, Session: session})
	}
	s.changedParts |= partRest
}

// expireLockDelays ends the lock delays that are over by the leader's clock. If the steps of the
// entry do not suffice, the next renewal continues with the node View.nextDelay.
func (s *State) expireLockDelays(clock uint64, now int64) {
	var unstarted, expired []uint64
	from := s.cur.nextDelay
	s.cur.nextDelay = 0
	for ino, d := range s.cur.delays.From(from) {
		if !s.hasSteps() {
			s.cur.nextDelay = ino
			break
		}
		switch s.spend(1); {
		case d.until == 0 || d.clockID != clock:
			unstarted = append(unstarted, ino)
			s.spend(stepLookup)
		case now >= d.until:
			expired = append(expired, ino)
			s.spend(stepChange)
		}
	}
	for _, ino := range unstarted {
		d, _ := s.cur.delays.Get(ino)
		s.cur.delays.Set(ino, lockDelay{duration: d.duration, until: now + d.duration, clockID: clock})
		s.changedParts |= partRest
	}
	s.endLockDelays(expired)
}

// endLockDelays ends lock delays and grants the requests that waited for them.
func (s *State) endLockDelays(inos []uint64) {
	for _, ino := range inos {
		s.cur.delays.Delete(ino)
		s.changedParts |= partRest
		s.emit(Change{Kind: LockDelayEnded, Ino: ino})
		c := s.writableLock(ino)
		s.recordGrants(ino, c, c.q.SetCeiling(queue.EX))
		s.storeContended(ino, c)
	}
}
