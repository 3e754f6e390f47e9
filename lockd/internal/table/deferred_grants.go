package table

import "github.com/lockfs/lockfs/lockd/queue"

// One release can make tens of thousands of requests grantable, and granting them all would hold
// the caller's mutex long enough to delay session renewal. The queues therefore grant only about
// Config.MaxGrants requests between two calls of TakeOutput. A queue with more to grant is
// deferred: it grants nothing until GrantDeferred reaches it. Its requests keep their positions.

// HasDeferredGrants reports whether grants were postponed to a later batch. If so, the caller
// should call GrantDeferred.
func (t *Table) HasDeferredGrants() bool {
	return (len(t.deferredQueues) > 0 || t.gate.needsRecheck) && !t.isReloading
}

// GrantDeferred grants the next batch of the requests that did not fit into earlier batches (see
// Config.MaxGrants). Tick also calls it.
func (t *Table) GrantDeferred() {
	t.passCount = 0
	if !t.HasDeferredGrants() {
		return
	}
	t.processChanges() // for the requests at the gate
	for n := t.cfg.MaxGrants; n > 0 && len(t.deferredQueues) > 0 && !t.isBatchFull(); n-- {
		r := t.deferredQueues[0]
		t.deferredQueues[0] = nil
		t.deferredQueues = t.deferredQueues[1:]
		r.isDeferred = false
		t.markDirty(r)
		t.processChanges()
	}
}

func (t *Table) isBatchFull() bool { return t.passCount >= int(t.cfg.MaxGrants) }

// deferQueueIfBatchIsFull postpones further grants on r if the current batch is full and r still
// has waiters.
func (t *Table) deferQueueIfBatchIsFull(r *resource) {
	if !t.isBatchFull() || r.isDeferred || r.q.WaiterCount() == 0 {
		return
	}
	r.isDeferred = true
	t.deferredQueues = append(t.deferredQueues, r)
	r.q.SetCeiling(queue.None) // lowering the ceiling cannot grant anything
}
