// This file applies the default fence to byte ranges. An owner is in the roster while it has an
// exclusive range.

package holders

import (
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/roster"
	"github.com/lockfs/lockfs/lockd/state"
)

// GuardRanges records that an owner has locked an exclusive range through the given descriptor.
func (r *Registry) GuardRanges(key RangeOwner, descriptor *Entry, l HeldLock) {
	r.host.AssertHeld()
	e := r.writers[key]
	if e == nil {
		e = new(Entry)
		r.writers[key] = e
	}
	if e.IsGuarded() {
		e.hold.Data.Span = e.hold.Data.Span.Join(l.Span)
		return
	}
	e.file.Store(descriptor.File()) // closing that descriptor drops the ranges
	l.Ino, l.Mode = key.Ino, queue.EX
	l.Flags |= roster.Ranges
	r.Guard(e, l)
}

// HasGuardedRanges reports whether any owner has an exclusive range that the default fence applies to.
func (r *Registry) HasGuardedRanges() bool {
	r.host.AssertHeld()
	for _, e := range r.writers {
		if e.IsGuarded() {
			return true
		}
	}
	return false
}

// UnguardRange records that an owner is unlocking a range, or has made it a shared one.
func (r *Registry) UnguardRange(key RangeOwner, start, end uint64) {
	r.host.AssertHeld()
	e := r.writers[key]
	if e == nil {
		return
	}
	var left []roster.Span
	for x := range r.host.View().Ranges(key.Ino) {
		if x.Owner != key.Owner || x.Session != r.host.Session() || !x.Write {
			continue
		}
		if x.Start < start {
			left = append(left, roster.Span{Start: x.Start, End: min(x.End, start-1)})
		}
		if x.End > end {
			left = append(left, roster.Span{Start: max(x.Start, end+1), End: x.End})
		}
	}

	switch {
	case len(left) == 0:
		r.dropHold(e)
		delete(r.writers, key)
	case e.IsGuarded():
		span := left[0]
		for _, part := range left {
			span = span.Join(part)
		}
		e.hold.Data.Span = span
	}
}

// RecheckRanges applies a change of the opt-out to the owners that are in the roster.
func (r *Registry) RecheckRanges() {
	r.host.AssertHeld()
	for key, e := range r.writers {
		if e.IsGuarded() {
			r.Guard(e, HeldLock{Ino: key.Ino, Mode: queue.EX})
		}
	}
}

// SpareRangeRevoker is like Spare, for an owner of byte ranges.
func (r *Registry) SpareRangeRevoker(key RangeOwner, pid uint32) {
	if e := r.writers[key]; e != nil {
		r.Spare(e, pid)
	}
}

// endRangeHold is like EndHold, for an owner of byte ranges.
func (r *Registry) endRangeHold(key RangeOwner) (terminating *HoldRecord) {
	e := r.writers[key]
	if e == nil {
		return nil
	}
	delete(r.writers, key)
	return r.EndHold(e)
}

// loseRangeHold is like LoseHold, for an owner of byte ranges.
func (r *Registry) loseRangeHold(key RangeOwner, why string) (due *HoldRecord) {
	if e := r.writers[key]; e != nil {
		return r.LoseHold(e, r.CauseOf(why))
	}
	return nil
}

// terminateRangeOwner keeps an owner's ranges locked until the guard has finished with its record.
func (r *Registry) terminateRangeOwner(key RangeOwner, hold *HoldRecord, why string) {
	if r.ranges[key] != nil { // an earlier termination is keeping them
		roster.Remove(r.roster, hold)
		return
	}
	x := &rangeHolder{Holder: Holder{Session: r.host.Session()}}
	r.ranges[key] = x
	t := r.startRangeTermination(key, x)
	t.AwaitGuard(hold)
	r.Terminate(t, why)
}

// EvictRangeConflicts terminates the holders of lost exclusive ranges that a span overlaps, except
// for the next holder's own process, and waits for that. The caller must not hold the mutex.
func (r *Registry) EvictRangeConflicts(n *state.Node, span roster.Span, next uint32) {
	r.host.AssertNotHeld()
	r.host.Lock()
	var conflicts []*staleHold
	for x := range r.stale.byPlace[place{nameOf(n), onRanges}] {
		if x.record.Data.Span.Overlaps(span) {
			conflicts = append(conflicts, x)
		}
	}
	all := r.evict(conflicts, next, 0)
	r.host.Unlock()
	r.awaitEvictions(all)
}

// CauseOf classifies the reason that a holder is given for its loss.
func (r *Registry) CauseOf(why string) roster.Cause {
	for _, cause := range []roster.Cause{roster.Expired, roster.DaemonStopped, roster.MountEnded} {
		if why == cause.String() {
			return cause
		}
	}
	if r.host.Session() == 0 {
		return roster.SessionLost
	}
	return roster.Revoked
}
