package table

import "github.com/lockfs/lockfs/lockd/queue"

// One release can make tens of thousands of requests grantable, and the renewal of the session
// waits for the caller's mutex. So the queues let about Config.MaxGrants requests pass between two
// calls of TakeOutput. A queue with further requests is deferred: its ceiling is None until its
// turn in GrantDeferred. Its requests keep their places.

// HasDeferredGrants reports whether GrantDeferred has something to do.
func (t *Table) HasDeferredGrants() bool { return len(t.deferredQueues) > 0 && !t.isReloading }

// GrantDeferred lets the next part of the deferred requests pass. Tick does that, too.
func (t *Table) GrantDeferred() {
	t.passCount = 0
	for n := t.cfg.MaxGrants; n > 0 && t.HasDeferredGrants() && !t.isBatchFull(); n-- {
		r := t.deferredQueues[0]
		t.deferredQueues[0] = nil
		t.deferredQueues = t.deferredQueues[1:]
		r.isDeferred = false
		t.markDirty(r)
		t.processChanges()
	}
}

func (t *Table) isBatchFull() bool { return t.passCount >= int(t.cfg.MaxGrants) }

// deferQueueIfBatchIsFull defers the queue of r if enough requests have passed and it has more.
func (t *Table) deferQueueIfBatchIsFull(r *resource) {
	if !t.isBatchFull() || r.isDeferred || r.q.WaiterCount() == 0 {
		return
	}
	r.isDeferred = true
	t.deferredQueues = append(t.deferredQueues, r)
	r.q.SetCeiling(queue.None) // grants nothing: the ceiling falls
}
