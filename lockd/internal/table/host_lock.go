package table

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// hostLock is what the host has of a resource in the replicated state, and what it has proposed to
// change about that.
type hostLock struct {
	mode queue.Mode // granted by the state, as of the last change applied
	// the mode to keep of the last command that lowers the lock; it counts while pendingLowers > 0
	keptMode queue.Mode

	// of the raise that is proposed or waits in the state; None: no raise
	raiseMode         queue.Mode
	raiseIsTryLock    bool
	raiseIsConversion bool
	nullRequested     bool // a request for NL is proposed in addition to the waiting raise
	// raises that do not reset tokenCount, since they may have been under way at the last
	// RequireLoggedGrant
	ignoredRaises uint8
	inUnusedModes bool // the resource is in Table.unusedModes

	// unanswered commands that lower the lock to keptMode or more; raises do so, too
	pendingLowers uint32
	pendingRaises uint32 // those of them that are raises
	tokenCount    uint32 // grants of PW and EX since the last raise, part of the token
	grantCount    uint32 // locks and intents granted since the last raise

	grantSeq          uint64 // number of the last raise
	raiseWaiter       *Lock  // the waiting lock for which the raise was proposed
	futileRaiseWaiter *Lock  // the waiting lock for which the last raise was futile, see raiseIsFutile
}

// effectiveMode returns the host lock as it will be after all proposed commands, without their
// raises. The table may grant no more than this.
func (h *hostLock) effectiveMode() queue.Mode {
	if h.pendingLowers > 0 {
		return queue.Meet(h.mode, h.keptMode)
	}
	return h.mode
}

// reconcileHostLock brings a resource in line with its queue: it sets the ceiling, proposes a raise
// that the first waiter needs, and lowers or caches a host lock that is not needed.
func (t *Table) reconcileHostLock(r *resource) {
	t.deferQueueIfBatchIsFull(r)
	n := len(t.passedLocks)
	r.q.YieldTo(r.recall.dueMode())
	t.noteGrants(r, r.q.SetCeiling(t.ceilingOf(r)))
	if len(t.passedLocks) > n {
		t.markDirty(r) // again after these locks have gone on
		return
	}
	if t.session == 0 {
		return
	}
	use, has := r.q.GroupMode(), r.host.effectiveMode()
	t.noteUnusedMode(r)
	if r.adoptions > 0 {
		return // again after the answer, see Adopt
	}
	next, waiting := t.nextToRaiseFor(r, has)
	if t.retreatForConversion(r, next, waiting) ||
		r.recall.cohortEnded && !queue.Compatible(has, r.recall.mode) && !queue.Compatible(use, r.recall.mode) &&
			t.retreatForHost(r, r.recall.mode) {
		t.markDirty(r)
		return
	}
	mustLower := t.shouldLower(r, use, has, next, waiting)
	mustCancel := t.dropStaleRaise(r, use, next, waiting)
	if !waiting {
		r.host.futileRaiseWaiter = nil
	}
	if waiting && r.host.raiseMode == queue.None && !t.isPinned(r) {
		need := queue.Join(use, next.Wanted)
		if (mustLower || !has.Covers(need) || t.isTokenCountFull(r, next.Wanted)) && !t.raiseIsFutile(r, next, mustLower && has.Covers(need)) {
			t.proposeRaise(r, use, need, next)
			mustLower, mustCancel = false, false
		}
	}
	if mustCancel {
		t.proposeCancel(r)
	}
	if mustLower {
		t.proposeLower(r, use)
	}
	t.requestNull(r)
	t.revokeRemovable(r)
	t.cacheOrRelease(r)
}

// ceilingOf returns the strongest mode that the queue of r may grant.
func (t *Table) ceilingOf(r *resource) queue.Mode {
	if t.grantsFrozen || r.isDeferred || r.recall.removable || t.pinCount > 0 && t.isPinned(r) {
		return queue.None
	}
	m := r.host.effectiveMode()
	if r.recall.cohortEnded && !r.canConvertHead(m) {
		m = queue.Meet(m, r.recall.mode.StrongestCompatible())
	}
	if r.host.tokenCount >= MaxTokenCount {
		m = queue.Meet(m, queue.CR)
	}
	return m
}

// canConvertHead reports whether the first waiter is a conversion that the host lock covers. Such a
// conversion goes ahead of a recall, since its holder releases nothing while it waits. A holder
// that has only NL blocks no other host, so its conversion goes ahead only if that of another
// holder waits behind it. Otherwise two processes that convert from NL in turn would keep the host
// lock for ever.
func (r *resource) canConvertHead(has queue.Mode) bool {
	head, waiting := r.q.Head()
	if !waiting || !head.Convert || !has.Covers(head.Wanted) {
		return false
	}
	return r.q.HasHoldingConversion() ||
		slices.ContainsFunc(head.Holder.ownLocks(), func(o *Lock) bool { return o.resource == r && o.Mode >= queue.CR })
}

// raiseIsFutile reports whether a raise for the request next would be of no use, because a local
// lock still blocks that request.
//
// unused says that the host lock covers the request and is now lowered for another host, while the
// request has waited for the local lock all the time. From then on the table proposes no raise for
// the request while a local lock blocks it. Otherwise the hosts would take the lock from each other
// for ever, and no deadlock would last long enough to be found.
func (t *Table) raiseIsFutile(r *resource, next queue.Entry[*Lock], unused bool) bool {
	if unused {
		r.host.futileRaiseWaiter = next.Holder
	}
	return r.host.futileRaiseWaiter == next.Holder && t.isBlockedByHolder(next.Holder, r)
}

// nextToRaiseFor returns the waiter that needs a raise: the first one, or one that may overtake it
// because it has the same owner as the locks that block the first.
func (t *Table) nextToRaiseFor(r *resource, has queue.Mode) (queue.Entry[*Lock], bool) {
	if t.isPaused {
		if e, ok := t.firstUnpausedToRaiseFor(r, has); ok {
			return e, true
		}
	}
	head, waiting := r.q.Head()
	if r.q.WaiterCount() < 2 {
		return head, waiting
	}
	for e := range r.q.Overtakers() {
		if !has.Covers(e.Wanted) && t.isBlockedHere(head.Holder, r) && !t.isBlockedHere(e.Holder, r) {
			return e, true
		}
	}
	return head, true
}

// dropStaleRaise forgets a raise that is not the one needed, and reports whether it did: the caller
// replaces or withdraws it. It leaves an unanswered raise alone.
func (t *Table) dropStaleRaise(r *resource, use queue.Mode, next queue.Entry[*Lock], waiting bool) (stale bool) {
	switch {
	case r.host.raiseMode == queue.None:
		return false
	case !waiting:
		// The raise was proposed in advance, for a request that still waits at a directory above.
		// If the raise waits in the state, it blocks other hosts for nothing.
		stale = r.host.raiseWaiter == nil || r.host.pendingRaises == 0
	case r.host.pendingRaises > 0 || t.isPinned(r):
		return false
	case r.host.raiseMode == queue.Join(use, next.Wanted) && r.host.raiseIsTryLock == next.Holder.isTryLock() &&
		r.host.raiseIsConversion == next.Convert:
		r.host.raiseWaiter = next.Holder
	default:
		stale = true
	}
	if stale {
		r.host.raiseMode, r.host.raiseWaiter = queue.None, nil
	}
	return stale
}

// requestNull requests NL while a raise for an earlier waiter waits in the state. NL never waits.
func (t *Table) requestNull(r *resource) {
	if r.host.raiseMode == queue.None || r.host.pendingRaises > 0 || r.host.nullRequested || r.host.effectiveMode() != queue.None {
		return
	}
	if l, ok := r.q.FirstWaiterFor(queue.NL); ok { // only the ceiling blocks it
		r.host.nullRequested = true
		s := &statepb.Step{Ino: r.ino, Want: uint32(queue.NL), Flags: uint32(queue.Expedite)}
		t.propose(pendingCommand{
			command: &statepb.Command{Op: &statepb.Command_Acquire{Acquire: &statepb.Acquire{Steps: []*statepb.Step{s}}}},
			steps:   []commandStep{{resource: r, lock: l, isNullRequest: true}},
		})
	}
}
