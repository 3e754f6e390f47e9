package fs

import (
	"sync"

	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file carries out what a write buffer has decided; see package writebuffer.

// settleBuffer must follow every event that is reported to the write buffer, before h.mu is
// released. If the event marks the value invalid, the result is that of startMark.
func (vw *valueWriter) settleBuffer(h *handle) (marked <-chan struct{}) {
	buffer := &h.work.writeBuffer
	isMarkDue := buffer.TakeMark()
	vw.updateCharge(h)
	vw.sizes.trackUncommittedSize(h, isMarkDue)
	if !h.hasWriteLock() {
		return nil // whatever ended the lock or the loan marks the value, if writes were pending
	}

	lock, reason := vw.writeLock(h)
	if isMarkDue {
		marked = vw.startMark(h, lock)
		if h.work.borrowed != nil {
			h.work.borrowed.hasFailed.Store(true)
		}
	}
	vw.host.SetInvalidatesOnLoss(lock, reason, buffer.IsPending())
	return marked
}

// writeLock returns the lock that h writes under, and what h's writes are to that lock. The caller
// must hold h.mu.
func (vw *valueWriter) writeLock(h *handle) (*lockd.Lock, lockd.UnfinishedWork) {
	if h.work != nil && h.work.borrowed != nil {
		return &h.work.borrowed.lender.lock, lockd.BorrowedWrites
	}
	return &h.lock, lockd.OwnWrites
}

// startMark marks the value invalid without blocking. Later requests for the file wait for the
// mark, and so does the next holder. The result is closed when that wait is over.
func (vw *valueWriter) startMark(h *handle, lock *lockd.Lock) <-chan struct{} {
	marked := make(chan struct{})
	done := vw.hostMounts.pendingOps.Start(h.ino)
	vw.host.StartInvalidation(lock, func() {
		done()
		close(marked)
	})
	return marked
}

// awaitMark waits for the result of startMark. It accepts nil.
func awaitMark(c *lockd.Call, marked <-chan struct{}) {
	if marked != nil {
		c.ParkOnce()
		<-marked
	}
}

// markValueInvalid marks the value invalid, provided that h holds or borrows a write lock.
func (vw *valueWriter) markValueInvalid(c *lockd.Call, h *handle) {
	awaitMark(c, vw.startMarkUnderLock(h))
}

// startMarkUnderLock is like startMark, but returns nil unless h holds or borrows a write lock.
func (vw *valueWriter) startMarkUnderLock(h *handle) <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.hasWriteLock() {
		return nil
	}
	lock, _ := vw.writeLock(h)
	return vw.startMark(h, lock)
}

// awaitMarkOfExit is like awaitMark, but waits only for a process's first few marks.
func (vw *valueWriter) awaitMarkOfExit(c *lockd.Call, marked <-chan struct{}) {
	if marked != nil && vw.markCounts.add(process.Tgid(c.PID)) <= maxAwaitedMarks {
		awaitMark(c, marked)
	}
}

// maxAwaitedMarks is how many of its marks a killed process waits for.
//
// Waiting means that its locks are free on every host once it is gone, as a script expects after
// `kill; wait`. But the kernel closes descriptors one at a time and releases none before the last,
// so a server's many marks would need one log entry each. Marks that are not awaited share entries.
const maxAwaitedMarks = 4

// markCounts counts the marks of recently killed processes, in a hash table keyed by PID.
type markCounts struct {
	mu    sync.Mutex
	slots [64]struct{ pid, count uint32 }
}

// add counts a mark, and returns how many the process has caused.
func (m *markCounts) add(pid uint32) uint32 {
	m.mu.Lock()
	defer m.mu.Unlock()
	slot := &m.slots[pid%uint32(len(m.slots))]
	if slot.pid != pid {
		slot.pid = pid
		slot.count = 0
	}
	slot.count++
	return slot.count
}

// setInvalidatesAtClose records whether the latest request or conversion had the ioc.IvClose flag.
func (vw *valueWriter) setInvalidatesAtClose(h *handle, invalidates bool) {
	h.mu.Lock()
	isChanged := invalidates != (h.work != nil && h.work.invalidatesAtClose)
	if isChanged {
		h.ensureWork().invalidatesAtClose = invalidates
		vw.updateCharge(h)
	}
	h.mu.Unlock()
	if isChanged || invalidates {
		// Once a lock is lost, closing its descriptor can no longer invalidate the value, so the
		// host must do that at the time of the loss.
		vw.host.SetInvalidatesOnLoss(&h.lock, lockd.DeclaredWork, invalidates)
	}
}

// clearInvalidMark commits the value again, unless writes were discarded. If that fails, the value
// stays invalid, which is safe.
func (vw *valueWriter) clearInvalidMark(c *lockd.Call, h *handle) {
	vw.lockAfterCommit(c, h)
	done := vw.startCommit(h)
	defer done()
	defer h.mu.Unlock()
	if h.writes().writeBufferState() != writebuffer.None {
		return
	}
	_ = vw.proposeCommit(c, h, func(current writebuffer.Version) *statepb.Commit {
		n := h.currentNode()
		if n == nil {
			return nil
		}
		whole := &statepb.Commit_Whole{Whole: current.Value}
		return &statepb.Commit{Ino: h.ino, BaseGeneration: current.Generation, Mtime: &n.Mtime, Change: whole}
	})
}
