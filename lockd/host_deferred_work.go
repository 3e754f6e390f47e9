// This file grants locks and sends notices in batches when there is a crowd, releasing the mutex
// after each batch. Renewing this host's session needs the mutex, and on the leader so does
// renewing the sessions of all other hosts.

package lockd

import "time"

// maxQueuedNotices bounds the memory used by undelivered notices. While this many are queued, the
// host postpones generating the next batch of a crowd's notices.
const maxQueuedNotices = 1024

func (h *Host) hasDeferredWork() bool {
	return h.table.HasDeferredNotices() || h.table.HasDeferredGrants()
}

func (h *Host) canNotifyDeferred() bool {
	return h.table.HasDeferredNotices() && !h.areNoticesPaused && !h.notifier.isBacklogged()
}

// scheduleDeferredWork starts a goroutine to process the next batch of deferred grants and notices,
// unless there is nothing to do. The host calls scheduleDeferredWork just before it releases the
// mutex.
func (h *Host) scheduleDeferredWork() {
	hasWork := h.table.HasDeferredGrants() || h.canNotifyDeferred()
	if hasWork && !h.isDeferredBatchScheduled && h.phase != phaseClosed {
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

// notifyDeferred sends one batch of the notices that were too numerous to send immediately. A user
// can trigger such notices repeatedly, so the host pauses between batches to keep the mutex
// available to other users.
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
