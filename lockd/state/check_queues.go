package state

import (
	"fmt"

	"github.com/lockfs/lockfs/lockd/queue"
)

// checkQueues verifies that the two representations of each contended lock agree: the queue.Queue
// that makes the decisions, and the maps of holders and waiters that views read.
func (s *State) checkQueues() error {
	return firstError(s.cur.locks.contended.Scan, func(ino uint64, c *contendedLock) error {
		for _, check := range []func() error{c.q.Check, c.checkCounts, c.checkHolders, c.checkWaiters} {
			if err := check(); err != nil {
				return fmt.Errorf("node %d: %w", ino, err)
			}
		}
		return nil
	})
}

func (c *contendedLock) checkCounts() error {
	switch holders, waiters := c.holders.Len(), c.waiters.Len(); {
	case c.ceiling != c.q.Ceiling() || len(c.changed) > 0:
		return fmt.Errorf("ceiling %v, in the queue %v; the sessions %v are not stored", c.ceiling, c.q.Ceiling(), c.changed)
	case c.ceiling == queue.EX && waiters == 0 && holders < 2:
		return fmt.Errorf("a contended lock without contention")
	case holders != c.q.HolderCount() || waiters != c.q.WaiterCount():
		return fmt.Errorf("%d holders and %d waiters, in the queue %d and %d", holders, waiters, c.q.HolderCount(), c.q.WaiterCount())
	}
	return nil
}

func (c *contendedLock) checkHolders() error {
	var byMode [queue.EX + 1]uint64 // for each mode, a session that holds it
	for h := range c.holders.Values {
		if h.mode == queue.None || h.mode != c.q.GrantedMode(h.session) {
			return fmt.Errorf("session %d holds %v, in the queue %v", h.session, h.mode, c.q.GrantedMode(h.session))
		}
		if want, _ := c.firstRecalls(c.q.BlockedBy(h.session)); h.recalls != want && h.session != OrphanHolder {
			return fmt.Errorf("session %d has the recalls %v instead of %v", h.session, h.recalls, want)
		}
		for mode, other := range byMode {
			if other != 0 && !queue.Compatible(h.mode, queue.Mode(mode)) {
				return fmt.Errorf("sessions %d and %d hold incompatible locks", other, h.session)
			}
		}
		byMode[h.mode] = h.session
	}
	return nil
}

func (c *contendedLock) checkWaiters() error {
	again := c.q.Clone()
	if gs := again.SetCeiling(again.Ceiling()); len(gs) > 0 {
		return fmt.Errorf("session %d waits for %v, which could be granted", gs[0].Holder, gs[0].Mode)
	}
	waiters := c.waitersInOrder()
	tries := 0
	for e := range c.q.WaitingEntries() {
		w := waiters[e.Place-1]
		isSameWait := e.Holder == w.session && e.Wanted == w.wanted &&
			e.Flags&queue.StateWaitMask == w.flags && e.Convert == w.convert
		if !isSameWait || (e.Convert && e.Mode == queue.None) {
			return fmt.Errorf("the wait %+v is %+v in the queue", *w, e)
		}
		tries += w.tryLockCount()
	}
	if tries != c.tryLockCount {
		return fmt.Errorf("%d try-locks, counted %d", tries, c.tryLockCount)
	}
	return nil
}
