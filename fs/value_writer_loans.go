package fs

import (
	"syscall"

	"github.com/lockfs/lockfs/lockd/state"
)

// wouldOverwriteJob reports whether a borrower that is opened with the given flags could destroy the
// record of a job's last start, which is the first line of its value.
func (vw *valueWriter) wouldOverwriteJob(h *handle, flags uint32) bool {
	n := h.currentNode()
	if n == nil || flags&(syscall.O_APPEND|syscall.O_TRUNC) == syscall.O_APPEND {
		return false
	}
	_, isJob := n.Xattr(state.XattrJob)
	return isJob
}

// importFrom restores the loans, once all handles have been imported.
func (vw *valueWriter) importFrom(h *Handover) {
	for _, x := range h.Files {
		if x.Handle != nil && x.Handle.BorrowedToken != 0 {
			vw.restoreLoan(vw.handles.getHandle(x.ID), x.Handle)
		}
	}
}

// restoreLoan reconnects a borrower to its lock after a reload. A borrower is
// handed over as lost, and stays lost if that lock is gone.
func (vw *valueWriter) restoreLoan(h *handle, x *HandleHandover) {
	lender, ok := vw.host.WriterListener(h.ino).(*handle)
	if ok && lender.lock.Token() == x.BorrowedToken {
		vw.host.Release(&h.lock) // clears the loss
		vw.lendTo(lender, h)
		h.borrowedLoan().hasFailed.Store(x.HasFailedLoan)
		vw.settleImportedBuffer(h)
	}
}

func (vw *valueWriter) lendTo(h *handle, borrower *handle) {
	l := &loan{writer: vw, lender: h, borrower: borrower, closed: make(chan struct{})}
	borrower.mu.Lock()
	borrower.ensureWork().borrowed = l
	borrower.mu.Unlock()

	h.mu.Lock()
	defer h.mu.Unlock()
	h.ensureWork().lent = l
}

// lentLoan returns the current loan of h's lock, or nil.
func (vw *valueWriter) lentLoan(h *handle) *loan {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work == nil {
		return nil
	}
	return h.work.lent
}

// endLostLoan must be called before h requests or converts a lock, so that the grant does not revive
// the loan of an earlier write lock.
func (vw *valueWriter) endLostLoan(h *handle) {
	if l := vw.lentLoan(h); l.isLost() {
		l.end()
	}
}
