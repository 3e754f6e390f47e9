package state

import (
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// updateRecalls emits Recall and RecallCancelled for each holder whose first blocked request or try has changed.
func (s *State) updateRecalls(ino uint64, c *contendedLock) {
	// All holders of one mode block the same requests, unless they wait themselves.
	var byMode [queue.EX + 1]*[2]recall
	for i := range c.holders {
		h := &c.holders[i]
		var now [2]recall
		switch {
		case len(c.waiters) == 0 || h.session == OrphanHolder:
		case c.findWaiter(h.session) != nil:
			now = c.requiredRecalls(h.session)
			s.spend(len(c.waiters))
		default:
			known := &byMode[c.q.GrantedMode(h.session)]
			if *known == nil {
				*known = new(c.requiredRecalls(h.session))
			}
			now = **known
		}
		if now == h.recalls {
			continue
		}
		for k, r := range now {
			if r == h.recalls[k] {
				continue
			}
			if r.waiter != 0 && k == recallWait {
				s.scheduleSearchesAt(ino, h.session)
			}
			s.emit(c.recallChange(ino, h.session, k, r))
		}
		h.recalls = now
	}
}

// recallChange returns the change by which a holder learns of a recall, or of its end.
func (c *contendedLock) recallChange(ino, holder uint64, kind int, r recall) Change {
	change := Change{Kind: Recall, Session: holder, Ino: ino, OtherSession: r.waiter, Wanted: r.wanted, Try: kind == recallTry}
	if r.waiter == 0 {
		change.Kind = RecallCancelled
	} else if w := c.findWaiter(r.waiter); w != nil {
		change.PID, change.Name = w.pid, w.comm
	}
	return change
}

// requiredRecalls returns the recalls for the first request and the first try that a holder's lock blocks.
func (c *contendedLock) requiredRecalls(session uint64) (r [2]recall) {
	if session == OrphanHolder {
		return r
	}
	for by := range c.q.BlockedBy(session) {
		k := recallWait
		if c.findWaiter(by).try {
			k = recallTry
		}
		if r[k].waiter == 0 {
			r[k] = recall{waiter: by, wanted: c.q.WantedMode(by)}
		}
		if r[recallWait].waiter != 0 && r[recallTry].waiter != 0 {
			break
		}
	}
	return r
}

// refuseTry refuses a try that the session's host lock blocks.
func (s *State) refuseTry(op *statepb.InUse, done *Change) {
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
	if !l.contended.findWaiter(op.Waiter).try || !lockBlocks(l.contended, done.Session, op.Waiter) {
		return // it is not a try any longer, or another lock blocks it
	}
	refused.Wanted = l.contended.q.WantedMode(op.Waiter)
	s.emit(refused)
	s.withdrawWait(op.Ino, op.Waiter)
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
