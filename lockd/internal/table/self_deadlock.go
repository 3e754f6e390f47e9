package table

import "github.com/lockfs/lockfs/lockd/queue"

// reportDeadlock emits a Deadlock event if l is waiting at r for a lock of the same process.
func (t *Table) reportDeadlock(l *Lock, r *resource) {
	if t.SelfDeadlock(l) != nil {
		t.emit(Event{Kind: Deadlock, Lock: l, Ino: r.ino})
	}
}

// SelfDeadlock checks whether the request l is blocked by a lock that its own process holds. It
// returns that lock, or nil. Only the process's own host can detect this kind of deadlock.
func (t *Table) SelfDeadlock(l *Lock) *Lock {
	r := l.waitResource()
	if r == nil || r != l.resource || l.Flags&queue.NoDlckWt != 0 {
		return nil // on an ancestor the owner's locks do not block it
	}
	for _, o := range l.ownLocks() {
		isBlocker := o.resource == r && o.IsHeld() && !queue.Compatible(o.Mode, l.Wanted)
		if isBlocker && o.Flags&queue.NoDlckBlk == 0 {
			return o
		}
	}
	return nil
}

// WaitsFor reports whether l's conversion is waiting for another lock on the same resource. That is
// the case if the other lock is held in a conflicting mode, or has a conversion ahead of l's in the
// queue.
func (l *Lock) WaitsFor(other *Lock) bool {
	if other.IsHeld() && !queue.Compatible(other.Mode, l.Wanted) {
		return true
	}
	return other.IsConverting() && l.waitResource() == other.waitResource() && other.waiting.place < l.waiting.place
}
