// Work for a crowd of locks is done in parts. The renewal of the session needs the mutex, and on
// the leader the renewals of all hosts do, so a goroutine releases it after each part.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
)

// maxBlockingEvents is the number of table.Blocking events in one part.
const maxBlockingEvents = 1024

// deferredWork is what is left for later parts, apart from the deferred grants of the table. It is
// guarded by core.mu.
type deferredWork struct {
	blocking      []lateBlocking
	blockingCount int  // events that were handled in the present part
	isScheduled   bool // a goroutine is about to do the next part
}

// lateBlocking is a table.Blocking event, with the grant that it is about.
type lateBlocking struct {
	event table.Event
	mode  queue.Mode
	since int64
}

// handleBlocking tells a lock of a request that it blocks, now or in a later part. It defers at
// most as many events as the table has locks, which bounds their memory.
func (h *Host) handleBlocking(l *Lock, e *table.Event) {
	b := &h.deferred
	if b.blockingCount++; b.blockingCount > maxBlockingEvents && len(b.blocking) < h.table.Len() {
		b.blocking = append(b.blocking, lateBlocking{*e, l.t.Mode, l.t.Since})
	} else if !l.isFencing() {
		h.notifier.notifyBlocking(l, e)
	}
}

func (h *Host) hasDeferredWork() bool {
	return len(h.deferred.blocking) > 0 || h.table.HasDeferredGrants()
}

// scheduleDeferredWork starts a goroutine for the next part, if work is left. The caller is about
// to release the mutex.
func (h *Host) scheduleDeferredWork() {
	h.deferred.blockingCount = 0
	if h.hasDeferredWork() && !h.deferred.isScheduled && h.phase != closed {
		h.deferred.isScheduled = true
		h.work.Go(h.runDeferredWork)
	}
}

func (h *Host) runDeferredWork() {
	h.mu.Lock()
	defer h.unlock()
	b := &h.deferred
	if b.isScheduled = false; h.phase == closed {
		return
	}
	part := b.blocking[:min(len(b.blocking), maxBlockingEvents)]
	if b.blocking = b.blocking[len(part):]; len(b.blocking) == 0 {
		b.blocking = nil
	}
	for i := range part {
		x := &part[i]
		// a later grant has events of its own
		if t := x.event.Lock; t.Held() && t.Mode == x.mode && t.Since == x.since {
			h.handleBlocking(t.User.(*Lock), &x.event)
		}
	}
	h.updateTime()
	h.table.GrantDeferred()
}
