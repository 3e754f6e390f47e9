// A cycle of waits is a deadlock if no process can release one of its locks: see process.Look. That
// check may read all processes of the machine, so the checks take turns.

package lockd

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// maxScanAge is the age up to which a first look uses the list of descriptors of an earlier one.
const maxScanAge = suspicionTick / 2

// isStuck reports whether two looks find that no process can release one of the descriptors. The
// waits of cycle count as stuck.
func (d *deadlockDetector) isStuck(uid uint32, rule process.StuckRule, descriptors []process.Descriptor, cycle []state.CycleLink) bool {
	d.mu.AssertNotHeld()
	if len(descriptors) == 0 {
		return true
	}
	q := d.newStuckQuery(rule, descriptors, cycle)
	isStuck, first := d.runStuckQuery(uid, q)
	q.Since = time.Now()
	if !isStuck {
		return false
	}
	isStuck, second := d.runStuckQuery(uid, q)
	return isStuck && first == second
}

func (d *deadlockDetector) newStuckQuery(rule process.StuckRule, descriptors []process.Descriptor, cycle []state.CycleLink) process.StuckQuery {
	return process.StuckQuery{Descriptors: descriptors, Waits: cycleWaits{d.threads, d, rule, cycle}, Rule: rule, Since: time.Now().Add(-maxScanAge)}
}

// runStuckQuery is one look at the processes. A thousand at once would leave no processor for the renewal of
// the lease. So they take turns, and each waits for only one of every other user.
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

// findReleasableLinks returns state.Answer.FreeLinks for a part of a cycle that is not stuck. Its other
// locks may still be in a deadlock. It looks for heirs only if no opener can release its lock.
func (d *deadlockDetector) findReleasableLinks(x *state.Suspicion, part localCyclePart) (free uint64) {
	for _, rule := range []process.StuckRule{process.OpenerOnly, process.Certain} {
		for i := 0; i < len(part.links) && len(part.links) > 1; i++ {
			if isStuck, _ := d.runStuckQuery(part.uid, d.newStuckQuery(rule, part.descriptors[i:i+1], x.Links)); !isStuck {
				free |= 1 << part.links[i]
			}
		}
		if free != 0 {
			break
		}
	}
	return free
}

// cycleWaits is the process.Waits for one check.
type cycleWaits struct {
	*threadRegistry
	deadlocks *deadlockDetector
	rule      process.StuckRule
	cycle     []state.CycleLink
}

// maxWaitBlockers is how many of the locks in the way of a wait are looked at.
const maxWaitBlockers = 4

// WaitOf describes a wait as stuck if it is in the cycle, or waits for one of its locks. The hosts
// of these locks confirm that they stay. Of all other locks, only those of this host are known.
func (c cycleWaits) WaitOf(tid uint32) (w process.Wait) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t, v, session := c.waits[tid].last, c.View(), c.deadlocks.session.id()
	if t == nil || t.lock != nil && (t.lock.wait == nil || t.lock.wait.hasTimeout && c.rule != process.OpenerOnly) {
		return w
	}
	l := t.lock
	isOwn := func(link state.CycleLink) bool { return link.Wait.Session == session && link.Wait.ID == t.id }
	isInWay := func(link state.CycleLink) bool {
		r := v.Report(link.Blocker)
		return l != nil && link.Cause == state.CauseLock && r != nil && r.Ino == l.entry.Ino && !queue.Compatible(r.Mode, l.entry.Wanted) &&
			(r.Session != session || r.ID != l.reportID)
	}
	isSuspected := func(x *state.Suspicion) bool { return slices.ContainsFunc(x.Links, isOwn) }
	w.IsStuck = slices.ContainsFunc(c.cycle, isOwn) || slices.ContainsFunc(c.cycle, isInWay) ||
		c.rule != process.Certain && slices.ContainsFunc(v.Suspicions(), isSuspected)
	if w.IsStuck || l == nil {
		return w
	}
	if own := c.deadlocks.table.SelfDeadlock(&l.entry); own != nil {
		w.Blockers = append(w.Blockers, descriptorOf(own))
	}
	for b := range c.deadlocks.table.ConflictingLocks(l.entry.Ino, l.entry.Wanted) {
		if len(w.Blockers) == maxWaitBlockers {
			break
		} else if b != &l.entry {
			w.Blockers = append(w.Blockers, descriptorOf(b))
		}
	}
	return w
}

// processCheck identifies the waits that share one check of the processes: those for one lock, or
// all of a process that has many.
type processCheck struct {
	lock    *Lock
	process uint32
}

// isProcessCheckDue reports whether it is time to check which processes can release a lock. If so,
// it notes that the caller does it.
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
