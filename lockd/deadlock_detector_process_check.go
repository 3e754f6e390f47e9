// A wait cycle is a deadlock only if no process can release any of its locks. This file checks that
// with process.StuckChecker. A check may read every process on the machine, so checks run one at a
// time.

package lockd

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// maxScanAge is how long a scan of the open descriptors in /proc may be reused to detect a
// deadlock. Confirming the deadlock always requires a new scan.
const maxScanAge = suspicionTick / 2

// isStuck reports whether no process can release the locks on the given descriptors. It assumes
// that the requests in the given cycle never finish. It also returns the other waits that it found
// among those processes.
//
// It inspects the threads of the holders twice, because /proc offers no atomic snapshot. If any of
// those threads ran in between, the result is false.
func (d *deadlockDetector) isStuck(uid uint32, rule process.StuckRule, descriptors []process.Descriptor, cycle []state.CycleLink) (bool, outsideWaits) {
	d.mu.AssertNotHeld()
	if len(descriptors) == 0 {
		return true, outsideWaits{}
	}
	waits := d.newCycleWaits(rule, cycle)
	q := waits.newQuery(descriptors)
	isStuck, first := d.runStuckQuery(uid, q)
	q.Since = time.Now()
	if !isStuck {
		return false, waits.outside
	}
	isStuck, second := d.runStuckQuery(uid, q)
	return isStuck && first == second, waits.outside
}

// runStuckQuery inspects threads in /proc to check whether the locks in q can never be released. It
// also returns a fingerprint of those threads' activity. If two calls return the same fingerprint,
// none of the threads ran in between.
//
// Queries run one at a time, because a thousand concurrent ones would leave no CPU for lease
// renewal. Users are served round-robin, so a query waits for at most one query from each other
// user.
func (d *deadlockDetector) runStuckQuery(uid uint32, q process.StuckQuery) (isStuck bool, sleeps uint64) {
	turn := d.userCheckTurns.Enter(uid, awaitTurnUntil(d.stopped))
	if turn == nil {
		return false, 0
	}
	defer turn.Leave(true)
	select {
	case d.processCheckTurn <- struct{}{}:
		defer func() { <-d.processCheckTurn }()
		return d.processes().IsStuck(q)
	case <-d.stopped:
		return false, 0
	}
}

// maxSuspicionsForTimedLinks is the number of suspicions at which hosts stop naming the links that
// end by themselves. In a queue of requests with timeouts, each such denial only makes the state
// suspect the same cycle through the next request.
const maxSuspicionsForTimedLinks = 16

// findReleasableLinks determines which local locks in a suspected cycle can still be released. It
// returns a bit mask of their indexes in x.Links. This lets the state keep looking for a deadlock
// among the remaining locks.
//
// A link that ends by itself counts too, even if it is only a place in a queue. If a denial names no
// link, the state distrusts all that involve this host, and a real deadlock may share some of them.
//
// Heirs are checked only if none of the processes that opened the descriptors can release a lock.
func (d *deadlockDetector) findReleasableLinks(x *state.Suspicion, part localCyclePart) (free uint64) {
	for _, rule := range []process.StuckRule{process.OpenerOnly, process.Certain} {
		for i := 0; i < len(part.links) && len(part.links) > 1; i++ {
			if isStuck, _ := d.runStuckQuery(part.uid, d.newCycleWaits(rule, x.Links).newQuery(part.descriptors[i:i+1])); !isStuck {
				free |= 1 << part.links[i]
			}
		}
		if free != 0 {
			break
		}
	}
	if len(d.View().Suspicions()) < maxSuspicionsForTimedLinks {
		for _, link := range part.timedLinks {
			free |= 1 << link
		}
	}
	return free
}

// cycleWaits implements process.Waits for one suspected deadlock. It lets process.StuckChecker find
// out which lock request each thread is blocked in.
type cycleWaits struct {
	*threadRegistry
	deadlocks *deadlockDetector
	rule      process.StuckRule
	cycle     []state.CycleLink
	outside   outsideWaits // filled in by WaitOf
}

func (d *deadlockDetector) newCycleWaits(rule process.StuckRule, cycle []state.CycleLink) *cycleWaits {
	return &cycleWaits{threadRegistry: d.threads, deadlocks: d, rule: rule, cycle: cycle}
}

func (c *cycleWaits) newQuery(descriptors []process.Descriptor) process.StuckQuery {
	return process.StuckQuery{Descriptors: descriptors, Waits: c, Rule: c.rule, Since: time.Now().Add(-maxScanAge)}
}

// maxWaitBlockers is the maximum number of blocking locks that WaitOf returns for one wait.
const maxWaitBlockers = 4

// WaitOf describes the request in which a thread is blocked.
//
// If the request is part of the suspected cycle, or is blocked by one of the cycle's locks, WaitOf
// assumes that it is stuck. That is safe, because each host separately confirms that its own locks
// in the cycle won't be released.
//
// For any other request, WaitOf lists the local locks that block it, so that the caller can inspect
// their holders. Locks on other hosts are not listed.
func (c *cycleWaits) WaitOf(tid uint32) (w process.Wait) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.lastWaitOf(tid)
	v := c.View()
	session := c.deadlocks.session.id()
	if t == nil || c.endsByItself(t) {
		return w
	}

	if isWaitInCycle(c.cycle, session, t) || c.isBlockedByCycle(v, session, t) {
		return process.Wait{IsStuck: true}
	}
	c.outside.add(t)

	// Unless the rule is process.Certain, being part of any other suspected cycle is enough.
	isSuspected := func(x *state.Suspicion) bool { return isWaitInCycle(x.Links, session, t) }
	w.IsStuck = c.rule != process.Certain && slices.ContainsFunc(v.Suspicions(), isSuspected)
	if !w.IsStuck && t.lock != nil {
		w.Blockers = c.findLocalBlockers(t.lock)
	}
	return w
}

// endsByItself reports whether t's request has finished, or has a timeout that the rule respects.
func (c *cycleWaits) endsByItself(t *waitReport) bool {
	if t.lock == nil {
		return false
	}
	if t.lock.wait == nil {
		return true
	}
	return t.lock.wait.hasTimeout && c.rule != process.OpenerOnly
}

func isWaitInCycle(cycle []state.CycleLink, session uint64, t *waitReport) bool {
	return slices.ContainsFunc(cycle, func(link state.CycleLink) bool { return link.Wait.Session == session && link.Wait.ID == t.id })
}

// isBlockedByCycle reports whether one of the cycle's locks blocks the wait t.
func (c *cycleWaits) isBlockedByCycle(v *state.View, session uint64, t *waitReport) bool {
	l := t.lock
	isInWay := func(link state.CycleLink) bool {
		r := v.Report(link.Blocker)
		if l == nil || link.Cause != state.CauseLock || r == nil {
			return false
		}
		isConflicting := r.Ino == l.entry.Ino && !queue.Compatible(r.Mode, l.entry.Wanted)
		isSameLock := r.Session == session && r.ID == l.reportID
		return isConflicting && !isSameLock
	}
	return slices.ContainsFunc(c.cycle, isInWay)
}

// findLocalBlockers returns the descriptors of up to maxWaitBlockers local locks that block l.
func (c *cycleWaits) findLocalBlockers(l *Lock) (blockers []process.Descriptor) {
	if own := c.deadlocks.table.SelfDeadlock(&l.entry); own != nil {
		blockers = append(blockers, descriptorOf(own))
	}
	for b := range c.deadlocks.table.ConflictingLocks(l.entry.Ino, l.entry.Wanted) {
		if len(blockers) == maxWaitBlockers {
			break
		}
		if b != &l.entry {
			blockers = append(blockers, descriptorOf(b))
		}
	}
	return blockers
}

// processCheck is a map key that lets several waiting requests share one deadlock check, which has
// to read /proc. Requests are normally grouped by the lock that blocks them. The requests of a
// process with many waits are grouped by process instead.
type processCheck struct {
	lock    *Lock
	process uint32
}

// isProcessCheckDue reports whether it is time to inspect /proc for a deadlock in a group of
// waiting requests. It returns true about once per suspicionTick for each group, and the caller is
// then expected to do the inspection.
func (d *deadlockDetector) isProcessCheckDue(check processCheck) bool {
	d.mu.AssertHeld()
	if d.recentChecks[check] {
		return false
	}
	d.recentChecks[check] = true
	d.runAfter(suspicionTick*9/10, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.recentChecks, check)
	})
	return true
}
