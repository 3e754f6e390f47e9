package table

import "github.com/lockfs/lockfs/lockd/queue"

// reportDeadlock emits a Deadlock event if l can never be granted at r.
func (t *Table) reportDeadlock(l *Lock, r *resource) {
	if cycle := t.Cycle(l); cycle != nil {
		t.emit(Event{Kind: Deadlock, Lock: l, Ino: r.ino, Cycle: cycle})
	}
}

// maxCycleWaiters is the length of the longest queue that each of its requests searches for a
// cycle. The replicated state finds the cycles of a longer one when the waits are reported.
const maxCycleWaiters = 64

// Cycle returns the cycle of waits that contains l at the resource where it waits, as in a Deadlock
// event, or nil if there is none or the queue is too long for a search.
func (t *Table) Cycle(l *Lock) []*Lock {
	if l.waitResource() == nil || l.Flags&queue.NoDlckWt != 0 {
		return nil
	}
	if own := t.SelfDeadlock(l); own != nil {
		return []*Lock{l, own}
	}
	if l.waitResource().q.WaiterCount() > maxCycleWaiters {
		return nil
	}
	return l.waitResource().q.Cycle(l)
}

// SelfDeadlock returns a lock of l's own owner that l waits for, or nil. Only this host can find
// such a cycle.
func (t *Table) SelfDeadlock(l *Lock) *Lock {
	r := l.waitResource()
	if r == nil || r != l.resource || l.Flags&queue.NoDlckWt != 0 {
		return nil // on an ancestor the owner's locks do not block it
	}
	for _, o := range l.ownLocks() {
		if o.resource == r && o.Held() && !queue.Compatible(o.Mode, l.Wanted) && o.Flags&queue.NoDlckBlk == 0 {
			return o
		}
	}
	return nil
}

// WaitsFor reports whether the conversion of l cannot be granted before another lock of its
// resource is lowered, or has had its own conversion.
func (l *Lock) WaitsFor(other *Lock) bool {
	if other.Held() && !queue.Compatible(other.Mode, l.Wanted) {
		return true
	}
	return other.Converts() && l.waitResource() == other.waitResource() && other.waiting.place < l.waiting.place
}
