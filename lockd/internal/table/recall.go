package table

import (
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file records recalls and answers tries of other hosts. cached_lock_release.go decides what
// the host gives up for a recall.

// recallState describes the recalls of a host lock, and what they say about its use by other hosts.
type recallState struct {
	mode          queue.Mode // of the request that waits on another host; None: no request waits
	cohortEnded   bool       // the cohort has had its grants or its time
	usedElsewhere bool       // another host has had the lock since the last raise
	bounces       uint8      // recalls without a second local use, see maxBounces
	isListed      bool       // the resource is in Table.recalled

	// the host has permitted the removal of the file, and grants nothing before it has taken that
	// back
	removable           bool
	isRevokingRemovable bool  // the last SetRemovable takes it back
	pendingRemovable    uint8 // commands SetRemovable without an answer

	details *recallDetails // nil: no request on another host is blocked
}

// recallDetails describes the requests on other hosts that a resource blocks. It is allocated
// apart, since few resources need it.
type recallDetails struct {
	requester     Requester          // of the request that waits
	startedAt     int64              // time of its recall
	cohortLeft    int32              // grants left to the cohort
	tryLocks      []tryLockRecall    // recalls that want an answer
	notifiedModes [queue.EX + 1]bool // requested modes for which the locks below have had a notice
}

// tryLockRecall is a recall for a try: it wants an answer.
type tryLockRecall struct {
	waiter      uint64 // the session that waits for it
	wanted      queue.Mode
	isForUnlink bool // it asks to remove a file that lives on without its name
}

// maxBounces is the number of recalls without a second local use after which a host lock is not
// cached.
const maxBounces = 3

// ensureDetails returns the details of the recalls, to be changed.
func (s *recallState) ensureDetails() *recallDetails {
	if s.details == nil {
		s.details = new(recallDetails)
	}
	return s.details
}

// tryLocks returns the recalls that want an answer.
func (s *recallState) tryLocks() []tryLockRecall {
	if s.details == nil {
		return nil
	}
	return s.details.tryLocks
}

// dueMode returns the mode of the request on another host once the cohort has ended, or else None.
func (s *recallState) dueMode() queue.Mode {
	if s.cohortEnded {
		return s.mode
	}
	return queue.None
}

// clearTryLocks forgets the recalls that wanted an answer.
func (s *recallState) clearTryLocks() {
	switch {
	case s.mode == queue.None:
		s.details = nil
	case s.details != nil:
		s.details.tryLocks = nil
	}
}

// applyRecall records that the host lock blocks a request on another host. The record stays until
// the state cancels or replaces the recall, or the host has released the lock entirely. A raise
// that overtakes the waiting request brings no new recall.
func (t *Table) applyRecall(c state.Change) {
	r := t.resources[c.Ino]
	if r == nil || r.host.mode == queue.None {
		return
	}
	if r.host.grantCount > 1 {
		r.recall.bounces = 0
	} else if r.recall.bounces <= maxBounces {
		r.recall.bounces++
	}
	if c.IsTryLock {
		details := r.recall.ensureDetails()
		details.tryLocks = append(details.tryLocks, tryLockRecall{waiter: c.OtherSession, wanted: c.Wanted, isForUnlink: c.Unlinked})
	} else {
		if r.recall.mode == queue.None {
			t.recallCount++
			t.startCohort(r)
		}
		details := r.recall.ensureDetails()
		r.recall.mode, details.requester, details.notifiedModes = c.Wanted, requesterOf(&c), [queue.EX + 1]bool{}
	}
	if !r.recall.isListed {
		r.recall.isListed = true
		t.recalledResources = append(t.recalledResources, r)
	}
	if !c.IsTryLock { // a try waits only for the answer
		t.notifyOfRecall(r, c.Wanted, requesterOf(&c))
	}
	t.markDirty(r)
}

// applyRecallCancelled ends a recall whose request no longer needs it.
func (t *Table) applyRecallCancelled(c state.Change) {
	r := t.resources[c.Ino]
	if r == nil {
		return
	}
	if c.IsTryLock {
		r.recall.clearTryLocks()
	} else {
		t.clearRecall(r)
	}
	t.markDirty(r)
}

// clearRecall ends the recall for the waiting request.
func (t *Table) clearRecall(r *resource) {
	if r.recall.mode != queue.None {
		t.recallCount--
		r.recall.mode, r.recall.cohortEnded = queue.None, false
		if len(r.recall.tryLocks()) == 0 {
			r.recall.details = nil
		}
	}
}

// overtakesRecall reports whether a raise to a mode serves a holder that blocks the recall. That is
// no new turn of the host. With a new cohort, each holder that converts would let the next one in.
func (r *resource) overtakesRecall(mode queue.Mode) bool {
	l := r.host.raiseWaiter
	isInAdvance := r.host.raiseIsConversion && l != nil && l.waitResource() != r
	return !queue.Compatible(r.q.GroupMode(), r.recall.mode) && (isInAdvance || r.canConvertHead(mode))
}

// startCohort begins the time in which local requests may still be granted.
func (t *Table) startCohort(r *resource) {
	details := r.recall.ensureDetails()
	details.startedAt, details.cohortLeft = t.now, int32(t.cfg.CohortSize)
	r.recall.cohortEnded = t.cfg.CohortSize == 0 && r.host.grantCount > 0
}

// countGrant counts a grant on r, and ends the cohort after its last one.
func (t *Table) countGrant(r *resource, mode queue.Mode) {
	r.host.grantCount++
	if r.recall.mode == queue.None || r.recall.cohortEnded || queue.Compatible(mode, r.recall.mode) {
		return
	}
	r.recall.details.cohortLeft--
	if r.recall.details.cohortLeft <= 0 {
		r.recall.cohortEnded = true
		// the ceiling falls, unless an answer has just raised the host lock
		t.noteGrants(r, r.q.SetCeiling(t.ceilingOf(r)))
		// requests that only wait below may retreat now
		t.markDirty(r)
	}
}

// respondToRecalls ends cohorts whose time has passed and answers the recalls for tries.
func (t *Table) respondToRecalls() {
	kept := t.recalledResources[:0]
	for _, r := range t.recalledResources {
		if r.recall.mode != queue.None && !r.recall.cohortEnded && t.now-r.recall.details.startedAt >= int64(t.cfg.CohortTime) {
			r.recall.cohortEnded = true
			r.q.SetCeiling(t.ceilingOf(r)) // grants nothing: the ceiling falls
			t.markDirty(r)
		}
		for _, try := range r.recall.tryLocks() {
			switch {
			case r.host.effectiveMode() == queue.None: // a proposed command releases it
			case try.wanted != queue.EX && r.host.raiseMode == queue.None && queue.Compatible(r.host.effectiveMode(), try.wanted):
				// A proposed command lowers it enough. EX may be for a removal, which even NL
				// forbids.
			case try.isForUnlink && r.outlivesName():
				t.permitRemoval(r)
			default:
				t.propose(pendingCommand{command: &statepb.Command{Op: &statepb.Command_InUse{InUse: &statepb.InUse{Ino: r.ino, Waiter: try.waiter}}}})
			}
		}
		r.recall.clearTryLocks()
		r.recall.isListed = r.recall.mode != queue.None
		if r.recall.isListed {
			kept = append(kept, r)
		}
	}
	clear(t.recalledResources[len(kept):])
	t.recalledResources = kept
}
