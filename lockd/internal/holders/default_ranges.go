// This file applies the default fence to byte ranges. An owner is in the fence table while it has an
// exclusive range.

package holders

import (
	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/queue"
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
		e.grant.Data.Span = e.grant.Data.Span.Join(l.Span)
		return
	}
	e.file.Store(descriptor.File()) // closing that descriptor drops the ranges
	l.Ino, l.Mode = key.Ino, queue.EX
	l.Flags |= fencetable.Ranges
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

// HasExclusiveRange reports whether an owner has an exclusive range, or has lost one without
// unlocking it.
func (r *Registry) HasExclusiveRange(key RangeOwner) bool {
	r.host.AssertHeld()
	return r.writers[key] != nil
}

// UnguardRange records that an owner is unlocking a range, or has made it a shared one.
func (r *Registry) UnguardRange(key RangeOwner, start, end uint64) {
	r.host.AssertHeld()
	e := r.writers[key]
	if e == nil {
		return
	}
	var left []fencetable.Span
	for x := range r.host.View().Ranges(key.Ino) {
		if x.Owner != key.Owner || x.Session != r.host.Session() || !x.Write {
			continue
		}
		if x.Start < start {
			left = append(left, fencetable.Span{Start: x.Start, End: min(x.End, start-1)})
		}
		if x.End > end {
			left = append(left, fencetable.Span{Start: max(x.Start, end+1), End: x.End})
		}
	}

	switch {
	case len(left) == 0:
		r.dropGrant(e)
		delete(r.writers, key)
	case e.IsGuarded():
		span := left[0]
		for _, part := range left {
			span = span.Join(part)
		}
		e.grant.Data.Span = span
	}
}

// RecheckRanges applies a change of the opt-out to the owners that are in the fence table.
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

// endRangeGrant is like EndGrant, for an owner of byte ranges.
func (r *Registry) endRangeGrant(key RangeOwner) (terminating *GrantRecord) {
	e := r.writers[key]
	if e == nil {
		return nil
	}
	delete(r.writers, key)
	return r.EndGrant(e)
}

// loseRangeGrant is like LoseGrant, for an owner of byte ranges.
func (r *Registry) loseRangeGrant(key RangeOwner, why string) (due *GrantRecord) {
	if e := r.writers[key]; e != nil {
		return r.LoseGrant(e, r.CauseOf(why))
	}
	return nil
}

// terminateRangeOwner keeps an owner's ranges locked until the guard has finished with its record.
func (r *Registry) terminateRangeOwner(key RangeOwner, grant *GrantRecord, why string) {
	if r.ranges[key] != nil { // an earlier termination is keeping them
		fencetable.Remove(r.table, grant)
		return
	}
	x := &rangeHolder{FencedHolder: FencedHolder{Session: r.host.Session()}}
	r.ranges[key] = x
	t := r.startRangeTermination(key, x)
	t.AwaitGuard(grant)
	r.Terminate(t, why)
}

// EvictRangeConflicts terminates the holders of lost exclusive ranges that a span overlaps, except
// for the next holder's own process, and waits for that. The caller must not hold the mutex.
func (r *Registry) EvictRangeConflicts(n *state.Node, span fencetable.Span, next uint32) {
	r.host.AssertNotHeld()
	r.host.Lock()
	var conflicts []*staleGrant
	for _, x := range r.stale.findAt(n, true) {
		if x.record.Data.Span.Overlaps(span) {
			conflicts = append(conflicts, x)
		}
	}
	all := r.evict(conflicts, next, 0)
	r.host.Unlock()
	r.awaitEvictions(all)
}

// CauseOf classifies the reason that a holder is given for its loss.
func (r *Registry) CauseOf(why string) fencetable.Cause {
	for _, cause := range []fencetable.Cause{fencetable.Expired, fencetable.DaemonStopped, fencetable.MountEnded} {
		if why == cause.String() {
			return cause
		}
	}
	if r.host.Session() == 0 {
		return fencetable.SessionLost
	}
	return fencetable.Revoked
}
