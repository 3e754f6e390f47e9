// Work for a crowd of locks is done in parts. The renewal of the session needs the mutex, and on
// the leader the renewals of all hosts do, so a goroutine releases it after each part.

package lockd

import "time"

// maxQueuedNotices is the number of undelivered notices from which on the next part of the deferred
// ones has to wait. That bounds their memory.
const maxQueuedNotices = 1024

func (h *Host) hasDeferredWork() bool {
	return h.table.HasDeferredNotices() || h.table.HasDeferredGrants()
}

func (h *Host) canNotifyDeferred() bool {
	return h.table.HasDeferredNotices() && !h.areNoticesPaused && len(h.notifier.outbox) < maxQueuedNotices
}

// scheduleDeferredWork starts a goroutine for the next part, if work is left. The caller is about
// to release the mutex.
func (h *Host) scheduleDeferredWork() {
	if (h.table.HasDeferredGrants() || h.canNotifyDeferred()) && !h.isDeferredBatchScheduled && h.phase != phaseClosed {
		h.isDeferredBatchScheduled = true
		h.goroutines.Go(h.runDeferredWork)
	}
}

func (h *Host) runDeferredWork() {
	h.mu.Lock()
	defer h.unlock()
	h.isDeferredBatchScheduled = false
	if h.phase == phaseClosed {
		return
	}
	h.updateTime()
	if h.canNotifyDeferred() {
		h.notifyDeferred()
	}
	h.table.GrantDeferred()
}

// notifyDeferred sends a part of the deferred notices. A user can cause them again and again, so
// pauses leave most of the time to the others.
func (h *Host) notifyDeferred() {
	began := time.Now()
	h.table.NotifyDeferred()
	h.collectTableOutput()
	if pause := h.noticePacer.PauseAfter(began); pause > 0 && h.isPacingAllowed() {
		h.areNoticesPaused = true
		h.runAfter(pause, func() {
			h.mu.Lock()
			defer h.unlock()
			h.areNoticesPaused = false
		})
	}
}

// isPacingAllowed reports whether long work is paced. It is not while a hand-over waits for its end, nor
// after the host was closed.
func (h *Host) isPacingAllowed() bool {
	h.mu.AssertHeld()
	return h.progressSignal.Load() == nil && h.phase != phaseClosed
}
