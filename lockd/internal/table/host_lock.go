package table

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// hostLock tracks this host's lock on a resource in the replicated state, and the changes to it
// that the table has proposed.
type hostLock struct {
	mode queue.Mode // granted by the state, as of the last change applied
	// the mode that remains after the latest pending command that lowers the lock; valid while
	// pendingLowers > 0
	keptMode queue.Mode

	// the mode of the raise that is in flight or queued in the state; None if there is no raise
	raiseMode         queue.Mode
	raiseIsTryLock    bool
	raiseIsConversion bool
	nullRequested     bool // a request for NL is proposed in addition to the waiting raise
	// the number of upcoming raises that must not reset tokenCount; they may have been proposed
	// before the last call to RequireLoggedGrant, and so do not satisfy it
	ignoredRaises uint8
	inUnusedModes bool // the resource is in Table.unusedModes

	// the number of pending commands that lower the lock to keptMode or a stronger mode; this
	// includes every command that raises the lock, because it first gives up any unused mode
	pendingLowers uint32
	pendingRaises uint32 // how many of pendingLowers are raises
	tokenCount    uint32 // grants of PW and EX since the last raise, part of the token
	grantCount    uint32 // locks and intents granted since the last raise

	grantSeq          uint64 // the state's sequence number for the last raise
	raiseWaiter       *Lock  // the request for which the raise was proposed
	futileRaiseWaiter *Lock  // the waiter to stop raising for; see raiseIsFutile
}

// effectiveMode returns the host lock's mode, assuming that all proposed releases take effect and
// no proposed raise does. The table must not grant more than this.
func (h *hostLock) effectiveMode() queue.Mode {
	if h.pendingLowers > 0 {
		return queue.Meet(h.mode, h.keptMode)
	}
	return h.mode
}

// reconcileHostLock updates r's host lock to match what its local queue needs. It sets the
// strongest mode that the queue may grant, proposes a raise if the next waiter needs one, and
// lowers or caches a host lock that is not needed.
func (t *Table) reconcileHostLock(r *resource) {
	t.deferQueueIfBatchIsFull(r)
	n := len(t.passedLocks)
	r.q.YieldTo(r.recall.dueMode())
	t.noteGrants(r, r.q.SetCeiling(t.ceilingOf(r)))
	if len(t.passedLocks) > n {
		t.markDirty(r) // reconcile again once these requests have advanced
		return
	}

	if t.session == 0 {
		return
	}
	use, has := r.q.GroupMode(), r.host.effectiveMode()
	t.noteUnusedMode(r)
	if r.adoptions > 0 {
		return // reconciled again when the result arrives; see Adopt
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
			// A raise also lowers the host lock to the mode in use and replaces any earlier raise.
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

// ceilingOf returns the strongest mode that r's queue may grant right now. That is the host lock's
// mode, reduced by anything that suspends local grants, such as jeopardy, a call to Table.Pin, a
// recall, or having run out of fencing tokens.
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

// canConvertHead reports whether the first waiter is a conversion that may be granted despite a
// recall. The argument is the mode of the host lock.
//
// Conversions go ahead of a recall because their holder releases nothing while it waits. However, a
// holder with only NL blocks no other host, so its conversion goes ahead only if another holder's
// conversion is waiting behind it. Otherwise two processes that take turns converting from NL would
// keep the host lock forever.
func (r *resource) canConvertHead(has queue.Mode) bool {
	head, waiting := r.q.Head()
	if !waiting || !head.Convert || !has.Covers(head.Wanted) {
		return false
	}
	return r.q.HasHoldingConversion() ||
		slices.ContainsFunc(head.Holder.ownLocks(), func(o *Lock) bool { return o.resource == r && o.Mode >= queue.CR })
}

// raiseIsFutile reports whether it would be pointless to raise the host lock for the given waiting
// request, because a local lock still blocks that request.
//
// The unused argument is true if the host lock covers the request, but is being lowered for another
// host because a local lock has blocked the request all along. From then on, the table proposes no
// raise for the request as long as a local lock blocks it. Otherwise the hosts would take the lock
// from each other forever, and a deadlock would never last long enough to be detected.
func (t *Table) raiseIsFutile(r *resource, next queue.Entry[*Lock], unused bool) bool {
	if unused {
		r.host.futileRaiseWaiter = next.Holder
	}
	return r.host.futileRaiseWaiter == next.Holder && t.isBlockedByHolder(next.Holder, r)
}

// nextToRaiseFor returns the waiter for which r's host lock should be raised next, and whether
// there is one. That is normally the first waiter. A later waiter can overtake it if the locks that
// block the first waiter belong to the later one's process.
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

// dropStaleRaise forgets the pending request to raise r's host lock if it does not match what the
// next waiter needs. If it returns true, the caller must replace or cancel that raise. A raise that
// is still in flight is kept as long as a waiter may need it.
func (t *Table) dropStaleRaise(r *resource, use queue.Mode, next queue.Entry[*Lock], waiting bool) (stale bool) {
	switch {
	case r.host.raiseMode == queue.None:
		return false
	case !waiting:
		// The raise was proposed in advance, for a request that is still waiting at an ancestor. If
		// the raise is queued in the state, it blocks other hosts needlessly.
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

// requestNull acquires the host lock in NL for a local NL request, even though the state has yet to
// grant a stronger mode for an earlier waiter. NL conflicts with nothing, so the request should not
// have to wait for that grant.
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
