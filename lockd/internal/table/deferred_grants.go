package table

import "github.com/lockfs/lockfs/lockd/queue"

// One release can make tens of thousands of requests grantable, and the renewal of the session
// waits for the caller's mutex. So the queues let about Config.MaxGrants requests pass between two
// calls of TakeOutput. A queue with further requests is deferred: its ceiling is None until its
// turn in GrantDeferred. Its requests keep their places.

// HasDeferredGrants reports whether GrantDeferred has something to do.
func (t *Table) HasDeferredGrants() bool { return len(t.deferred) > 0 && !t.isTakingOver }

// GrantDeferred lets the next part of the deferred requests pass. Tick does that, too.
func (t *Table) GrantDeferred() {
	t.passCount = 0
	for n := t.cfg.MaxGrants; n > 0 && t.HasDeferredGrants() && !t.isPartFull(); n-- {
		r := t.deferred[0]
		t.deferred[0] = nil
		t.deferred = t.deferred[1:]
		r.isDeferred = false
		t.markDirty(r)
		t.processChanges()
	}
}

func (t *Table) isPartFull() bool { return t.passCount >= int(t.cfg.MaxGrants) }

// deferQueueIfPartIsFull defers the queue of r if enough requests have passed and it has more.
func (t *Table) deferQueueIfPartIsFull(r *resource) {
	if !t.isPartFull() || r.isDeferred || r.q.WaiterCount() == 0 {
		return
	}
	r.isDeferred = true
	t.deferred = append(t.deferred, r)
	r.q.SetCeiling(queue.None) // grants nothing: the ceiling falls
}
