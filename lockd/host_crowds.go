// A single resource can have as many locks as the whole host. This file iterates over such a crowd,
// and grants its locks and sends its notices, in batches. It releases the mutex after each batch,
// because renewing this host's session needs the mutex, and on the leader so does renewing the
// sessions of all other hosts. See process_locks.go for finding one process's locks in a crowd.

package lockd

import (
	"iter"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/process"
)

// CrowdSize is the minimum number of locks that counts as a crowd.
const CrowdSize = 1024

// IsCrowded reports whether a resource has a crowd: at least CrowdSize local locks, or that many
// reports, persistent locks, byte ranges or byte-range waits across the cluster. Each kind is
// counted separately.
func (h *Host) IsCrowded(ino uint64) bool {
	h.mu.Lock()
	count := h.table.LockCount(ino)
	h.mu.Unlock()
	v := h.View()
	return count >= CrowdSize || hasMany(v.Reports(ino)) || hasMany(v.PersistentLocks(ino)) ||
		hasMany(v.Ranges(ino)) || hasMany(v.RangeWaits(ino))
}

func hasMany[T any](locks iter.Seq[T]) bool {
	count := 0
	for range locks {
		count++
		if count == CrowdSize {
			return true
		}
	}
	return false
}

// visitInBatches calls visit for each of the given locks, with the mutex held. It briefly unlocks
// the mutex after every CrowdSize locks, and skips any lock that is gone by the time its turn
// comes.
//
// The begin callback is called first, with the number of locks. That callback may run without the
// mutex.
func (h *Host) visitInBatches(locks iter.Seq[*table.Lock], begin func(count int), visit func(*table.Lock)) {
	h.lockAndUpdateTime()
	defer h.unlock()

	list := slices.Collect(locks)
	if len(list) < CrowdSize {
		begin(len(list))
	} else {
		h.unlock()
		begin(len(list))
		h.mu.Lock()
	}

	for i, t := range list {
		if i > 0 && i%CrowdSize == 0 {
			h.unlock()
			h.mu.Lock()
		}
		if t.IsHeld() || t.IsWaiting() {
			visit(t)
		}
	}
}

// OwnerOf returns an [Owner] for the given thread's process. Use it to check whether that process
// has a particular descriptor open.
func (h *Host) OwnerOf(thread uint32) Owner { return h.processes().Owner(thread, process.File{}) }

// LikelyListeners narrows the search for the descriptors through which a process has locked ino. It
// returns the Lock.Listener of each candidate lock. The candidates are the reported locks of the
// process and its ancestors, plus all unreported locks, which may not be indexed by process yet.
func (h *Host) LikelyListeners(owner Owner, ino uint64) map[notice.Listener]struct{} {
	lineage, listeners := owner.Lineage(), make(map[notice.Listener]struct{})
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, locks := range [...]iter.Seq[*Lock]{h.processLocks.reportedLocksOf(lineage), h.reporter.newestLocks} {
		for l := range locks {
			if l.entry.Ino == ino && l.Listener != nil {
				listeners[l.Listener] = struct{}{}
			}
		}
	}
	return listeners
}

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
