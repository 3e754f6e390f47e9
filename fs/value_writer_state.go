package fs

import (
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/process"
)

// writeState is the state of a handle's writes. handle.mu guards it.
type writeState struct {
	writeBuffer  writebuffer.Buffer
	commitDoneCh chan struct{} // closed when the commit in progress finishes; nil if none
	pieces       partialValues
	charge       memory.Charge // for writeBuffer and pieces

	redirection       process.Redirection // see value_writer_redirections.go
	quorumProvenUntil time.Duration       // see proveQuorum
	lastWrites        writeRun            // see checkRingWrite

	borrowed *loan // set if the handle was opened as name@pw,held
	lent     *loan // set while such a handle uses this handle's lock

	invalidatesAtClose bool // see ioc.IvClose
}

func newWriteState(uid uint32) writeState { return writeState{charge: memory.Charge{UID: uid}} }

// isPending reports whether the buffer has writes to commit.
func (w *writeState) isPending() bool { return w.writeBuffer.IsPending() }

// hasMappedWrites reports whether the buffer has changes that were made through a memory mapping.
func (w *writeState) hasMappedWrites() bool { return w.writeBuffer.HasMappedWrites() }

// borrowedLoan returns the loan that the handle was opened with, or nil. w may be nil.
func (w *writeState) borrowedLoan() *loan {
	if w == nil {
		return nil
	}
	return w.borrowed
}

// uncommittedValue returns the value as it would be after committing the handle's buffered writes.
// If there are no buffered writes, or w is nil, ok is false.
func (w *writeState) uncommittedValue() (value []byte, ok bool) {
	if w == nil {
		return nil, false
	}
	return w.writeBuffer.Value()
}

// writeBufferState returns the state of the write buffer. w may be nil.
func (w *writeState) writeBufferState() writebuffer.State {
	if w == nil {
		return writebuffer.None
	}
	return w.writeBuffer.State()
}

// commitDone returns a channel that is closed when the current commit finishes. It returns nil if
// no commit is in progress. The receiver may be nil.
func (w *writeState) commitDone() chan struct{} {
	if w == nil {
		return nil
	}
	return w.commitDoneCh
}

// size returns the memory used by the write buffer and by values partially received through
// ioctl(2).
func (w *writeState) size() int {
	bytes := w.writeBuffer.Memory()
	for i := range w.pieces {
		bytes += cap(w.pieces[i].Bytes)
	}
	return bytes
}

// chargeBuffers counts the growth of the handle's buffers against the memory limit of the
// user who opened it. If it returns ENOMEM, the caller must undo the growth and call
// updateCharge. The caller must hold h.mu.
func (vw *valueWriter) chargeBuffers(h *handle) syscall.Errno {
	return errno(vw.host.Memory().TrySet(&h.work.charge, h.work.size()), treeCall)
}

// updateCharge counts the current size of the handle's buffers as memory used by the
// user who opened it. Unlike chargeBuffers, it ignores the memory limit. The caller must hold h.mu.
func (vw *valueWriter) updateCharge(h *handle) {
	if h.work != nil {
		vw.host.Memory().Set(&h.work.charge, h.work.size())
	}
}

// freeBuffers is called when a handle is closed. The caller must hold h.mu.
func (vw *valueWriter) freeBuffers(h *handle) {
	w := h.work
	if w.writeBuffer.IsPending() {
		vw.sizes.forgetWriter(h)
	}
	w.writeBuffer = writebuffer.Buffer{}
	w.pieces = nil
	vw.updateCharge(h)
}

// keepTime is called after a program has set a file's mtime explicitly, so that the commit of the
// writes in progress on any mount preserves that time.
func (vw *valueWriter) keepTime(ino uint64, mtime int64) {
	h, ok := vw.host.WriterListener(ino).(*handle)
	if !ok {
		return
	}
	vw.setTime(h, mtime)
	if l := vw.lentLoan(h); l != nil {
		vw.setTime(l.borrower, mtime)
	}
}

func (vw *valueWriter) setTime(h *handle, mtime int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work != nil {
		h.work.writeBuffer.SetTime(mtime)
	}
}

func (vw *valueWriter) abandonWrites(h *handle) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work != nil {
		h.work.writeBuffer.Abandon()
		vw.settleBuffer(h)
	}
}

// exportHandle adds the state of a handle's writes to a handover that has its lock. The caller must
// hold h.mu.
func (vw *valueWriter) exportHandle(h *handle, x *HandleHandover) {
	w := h.work
	if n := h.currentNode(); n != nil {
		w.writeBuffer.FollowGeneration(versionOf(n)) // see RestoreBase
	}
	x.Batch = (*BatchHandover)(w.writeBuffer.Export())
	x.Pieces = w.pieces
	x.Redirection = w.redirection.Export()
	x.InvalidatesAtClose = w.invalidatesAtClose
	if w.borrowed != nil {
		x.Lock.Lost = true
		x.HasFailedLoan = w.borrowed.hasFailed.Load()
		if !w.borrowed.isLost() {
			x.BorrowedToken = w.borrowed.lender.lock.Token()
		}
	}
}

func (vw *valueWriter) importHandle(h *handle, x *HandleHandover) {
	if x.Batch != nil {
		w := h.ensureWork()
		w.writeBuffer = writebuffer.Import((*writebuffer.Handover)(x.Batch))
		if n := h.currentNode(); n != nil {
			w.writeBuffer.RestoreBase(versionOf(n))
		}
		w.pieces = x.Pieces
		w.redirection.Import(x.Redirection)
	}
	vw.setInvalidatesAtClose(h, x.InvalidatesAtClose)
	vw.updateCharge(h)
}

// settleImportedBuffer tells the host about uncommitted writes, once h has its lock or loan again.
func (vw *valueWriter) settleImportedBuffer(h *handle) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, isPending := h.writes().uncommittedValue(); isPending && h.hasWriteLock() {
		vw.settleBuffer(h)
	}
}
