package state

import (
	"iter"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// modeRecalls caches a resource's recalls by granted mode, because holders of the same mode block
// the same requests. Each mode has two recalls; see forMode. A holder is never recalled for its own
// request, so a holder that is also waiting may need different recalls.
type modeRecalls [queue.EX + 1][2]recall

// forMode returns the two recalls for a holder of the given mode. One is for the first blocked
// try-lock, and the other is for the first blocked request of any other kind. m may be nil.
func (m *modeRecalls) forMode(mode queue.Mode) (r [2]recall) {
	if m != nil {
		r = m[mode]
	}
	return r
}

// updateRecalls recomputes the recalls of c's holders, and returns its cost in steps. If a holder's
// recalls have changed, it passes that holder to the notify callback, in session order. It must be
// called after copyQueue.
func (c *contendedLock) updateRecalls(notify func(h *lockHolder, before [2]recall)) (steps int) {
	old := c.modeRecalls
	c.modeRecalls, steps = c.findModeRecalls()
	for _, h := range c.holdersToRecheck(old) {
		now := c.modeRecalls.forMode(h.mode)
		if steps += 4; now[recallWait].waiter == h.session || now[recallTryLock].waiter == h.session {
			var more int
			now, more = c.firstRecalls(c.q.BlockedBy(h.session))
			steps += more
		}
		if now != h.recalls && h.session != OrphanHolder {
			changed := *h
			changed.recalls = now
			c.holders.Set(h.session, changed)
			notify(&changed, h.recalls)
			steps += 4 * stepLookup
		}
	}
	c.changed = nil
	return steps
}

func (c *contendedLock) findModeRecalls() (m *modeRecalls, steps int) {
	if c.waiters.Len() == 0 {
		return nil, 0
	}
	m = new(modeRecalls)
	for mode := queue.CR; mode <= queue.EX; mode++ {
		if c.q.GrantCount(mode) > 0 {
			var more int
			m[mode], more = c.firstRecalls(c.q.BlockedByMode(mode))
			steps += more
		}
	}
	return m, steps
}

// holdersToRecheck returns the holders whose recalls may have changed, ordered by session. Usually
// these are just the holders whose own lock or request has changed. If the recalls for a whole mode
// have changed, it may return all holders.
func (c *contendedLock) holdersToRecheck(old *modeRecalls) (list []*lockHolder) {
	sessions := c.changed
	for mode := queue.CR; mode <= queue.EX; mode++ {
		for _, r := range c.modeRecalls.forMode(mode) {
			if r.waiter != 0 {
				sessions = append(sessions, r.waiter)
			}
		}
	}

	slices.Sort(sessions)
	var byMode [queue.EX + 1]int
	for _, session := range slices.Compact(sessions) {
		if h := c.findHolder(session); h != nil {
			list = append(list, h)
			byMode[h.mode]++
		}
	}

	for mode := queue.CR; mode <= queue.EX; mode++ {
		if old.forMode(mode) != c.modeRecalls.forMode(mode) && byMode[mode] < c.q.GrantCount(mode) {
			return slices.Collect(c.holders.Values)
		}
	}
	return list
}

// emitRecalls compares a holder's current recalls with its previous ones, and emits a Recall or
// RecallCancelled for each difference. A holder has up to two recalls: one for ordinary requests
// and one for try-locks.
func (s *State) emitRecalls(ino uint64, c *contendedLock, h *lockHolder, before [2]recall) {
	for k, r := range h.recalls {
		if r == before[k] {
			continue
		}
		if r.waiter != 0 && k == recallWait {
			s.scheduleSearchesAt(ino, h.session)
		}
		s.emit(c.recallChange(ino, h.session, k, r))
	}
}

// recallChange returns a Change that announces the recall r to a holder. If r is zero, the Change
// cancels the holder's previous recall instead.
func (c *contendedLock) recallChange(ino, holder uint64, kind int, r recall) Change {
	change := Change{Kind: Recall, Session: holder, Ino: ino, OtherSession: r.waiter, Wanted: r.wanted, IsTryLock: kind == recallTryLock}
	if r.waiter == 0 {
		change.Kind = RecallCancelled
	} else if w := c.findWaiter(r.waiter); w != nil {
		change.PID, change.Name = w.pid, w.comm
	}
	return change
}

// firstRecalls computes a holder's recalls from the sessions that it blocks, and returns the cost
// in steps too. A holder gets at most two recalls: one for the first try-lock that it blocks, and
// one for the first request of any other kind.
func (c *contendedLock) firstRecalls(blocked iter.Seq[uint64]) (r [2]recall, steps int) {
	steps = c.waiters.Len() / stepLookup // in the worst case, the queue scans all waiters
	for session := range blocked {
		steps += stepLookup
		w := c.findWaiter(session)
		k := recallWait
		if w.isTryLock {
			k = recallTryLock
		}
		if r[k].waiter == 0 {
			r[k] = recall{waiter: session, wanted: w.wanted}
		}
		needsWaitRecall := r[recallWait].waiter == 0 && c.tryLockCount != c.waiters.Len()
		needsTryLockRecall := r[recallTryLock].waiter == 0 && c.tryLockCount != 0
		if !needsWaitRecall && !needsTryLockRecall {
			break
		}
	}
	return r, steps
}

// refuseTryLock applies an InUse command, a holder's reply that its recalled lock is in use. If the
// recall was for a try-lock, the try-lock fails. If a waiting session only asked whether the lock
// is in use (AskInUse), that session is notified but keeps waiting.
func (s *State) refuseTryLock(op *statepb.InUse, done *Change) {
	done.Ino = op.Ino
	l, _ := s.cur.locks.Get(op.Ino)
	if l.grantedMode(done.Session) == queue.None {
		done.Code = NotHolder
		return
	}

	refused := Change{Kind: HostRefused, Session: op.Waiter, Ino: op.Ino, OtherSession: done.Session}
	if l.contended == nil || l.contended.findWaiter(op.Waiter) == nil {
		s.emit(refused) // for a Remove or Rename, which does not wait in the queue
		return
	}

	s.spendSteps(l.contended.holders.Len())
	isTry := l.contended.findWaiter(op.Waiter).isTryLock
	if !isTry && !s.cur.HasAskInUse() {
		return // the request is no longer a try-lock
	}
	if !lockBlocks(l.contended, done.Session, op.Waiter) {
		return // this lock no longer blocks it
	}

	refused.Wanted = l.contended.q.WantedMode(op.Waiter)
	s.emit(refused)
	if isTry {
		s.withdrawWait(op.Ino, op.Waiter)
	}
}

// askInUse asks the holders that block the session's waiting request whether their locks are in
// use. It sends them the same recalls that a try-lock would cause.
//
// The state does not record these recalls. A host that installs a snapshot instead of applying this
// entry never sees them, so the session cannot rely on getting a reply.
func (s *State) askInUse(op *statepb.AskInUse, done *Change) {
	done.Ino = op.Ino
	l, _ := s.cur.locks.Get(op.Ino)
	c := l.contended
	if c == nil || c.findWaiter(done.Session) == nil {
		return
	}
	if s.mustRefuseTryLock(c, done.Session) {
		done.Code = Busy
		return
	}

	try := recall{waiter: done.Session, wanted: c.q.WantedMode(done.Session)}
	for h := range c.holders.Values { // not in queue order, which a snapshot does not preserve
		if h.session != done.Session && !queue.Compatible(h.mode, try.wanted) {
			s.emit(c.recallChange(op.Ino, h.session, recallTryLock, try))
		}
	}
}

// lockBlocks reports whether a holder's lock blocks a waiting request.
func lockBlocks(c *contendedLock, holder, waiter uint64) bool {
	for b := range c.q.Blockers(waiter) {
		if b.Holder == holder && !b.Waiting {
			return true
		}
	}
	return false
}
