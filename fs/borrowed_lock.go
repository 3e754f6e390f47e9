package fs

import (
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// A loan implements name@pw,held. The handle of that alias, the borrower, has a write buffer but no
// lock. It commits under the PW or EX lock of the caller's other handle, the lender.
//
// Three rules keep a borrower's commits within the lock that it was opened under:
//
//   - Its commit counts as a commit in progress on the lender too, and the lender waits for that
//     before it releases or weakens the lock.
//   - The lender ends the loan before it gets a write lock again. A conversion between PW and EX
//     keeps the lock, its fencing token and the loan.
//   - A loan starts inside the lender's lockTurnstile, and so never in the middle of an unlock.
//
// The mutexes of the two handles are never held together.
type loan struct {
	writer   *valueWriter
	lender   *handle
	borrower *handle

	isEnded   atomic.Bool
	hasFailed atomic.Bool   // the borrower has marked the value
	isClosing atomic.Bool   // the borrower's RELEASE has arrived
	closed    chan struct{} // closed once the borrower's final commit is over
}

// borrowOwnLock makes h, which is being opened, a borrower of the calling process's lock.
func (fo *fileOpener) borrowOwnLock(c *lockd.Call, h *handle, o openRequest, try bool) syscall.Errno {
	if !h.permissions.Includes(permission.Write) {
		return syscall.EACCES
	}
	c.ParkOnce() // findLender may read from /proc
	lender, errno := fo.finder.findLender(c, o)
	if errno != 0 {
		return errno
	}

	if errno := lender.lockTurnstile.Enter(c, try); errno != 0 {
		return errno
	}
	defer lender.lockTurnstile.Leave()
	switch mode := lender.lock.Mode(); {
	case fo.host.CheckLock(&lender.lock) != nil:
		return syscall.EIO
	case mode == queue.None:
		return syscall.ENOLCK
	case !mode.Writes():
		return syscall.EACCES
	case fo.writer.lentLoan(lender) != nil:
		return syscall.EBUSY
	}

	h.holderPID = fo.host.ProcessOf(&h.lock, c.PID)
	fo.writer.lendTo(lender, h)

	// RELEASE cannot wait for the turnstile. It removes the lender from the table before it looks for
	// a loan, so either it has seen this loan, or the lender is missing here.
	if !slices.Contains(fo.handles.ofResource(h.ino), lender) {
		return syscall.ENOLCK
	}
	return 0
}

// findLender returns the handle that the alias names by its feed and tag, or else the one with the
// calling process's lock.
func (lf *lockFinder) findLender(c *lockd.Call, o openRequest) (*handle, syscall.Errno) {
	if o.feedID != 0 {
		return lf.findByFeed(c.UID, o)
	}
	lender, errno := lf.ownLock(c, o.ino)
	if errno == syscall.EINVAL {
		return nil, syscall.ENOLCK
	}
	return lender, errno
}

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

// borrowedLoan returns the loan that h was opened with, even if it has ended, or nil.
func (h *handle) borrowedLoan() *loan {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.writes().borrowedLoan()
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

// hasWriteLock reports whether h holds or borrows a PW or EX lock. The caller must hold mu.
func (h *handle) hasWriteLock() bool {
	if l := h.writes().borrowedLoan(); l != nil {
		return !l.isLost()
	}
	return h.lock.Mode().Writes()
}

// isLost reports whether the borrower can never write again. It is false for a nil loan.
func (l *loan) isLost() bool {
	if l == nil {
		return false
	}
	lock := &l.lender.lock
	// Read isEnded last, because it is set before the lender gets a write lock again.
	return !lock.Mode().Writes() || l.writer.host.CheckLock(lock) != nil || l.isEnded.Load()
}

// commit commits the borrower's value. The lender cannot give up its lock in the meantime.
func (l *loan) commit(c *lockd.Call, build commitBuilder) error {
	lender := l.lender
	l.writer.lockAfterCommit(c, lender)
	done := l.writer.startCommit(lender)
	lender.mu.Unlock()
	defer done()

	if l.isLost() {
		return lockd.ErrLost
	}
	if err := l.writer.commitWithRetries(c, l.borrower, &lender.lock, lockd.OwnWrites|lockd.BorrowedWrites, build); err != nil {
		return err
	}

	// The new value supersedes the lender's own writes, such as the truncation by `9>FILE`.
	lender.mu.Lock()
	defer lender.mu.Unlock()
	lender.work.writeBuffer.Supersede()
	l.writer.settleBuffer(lender)
	lender.endVersion()
	return nil
}

// end refuses all further writes and commits, and lets the lender lend again. It accepts a nil loan.
func (l *loan) end() {
	if l == nil {
		return
	}
	l.borrower.mu.Lock() // so that the host knows of every write that the borrower has accepted
	l.isEnded.Store(true)
	l.borrower.mu.Unlock()

	l.lender.mu.Lock()
	defer l.lender.mu.Unlock()
	if l.lender.work.lent == l {
		l.reportFailure()
		l.lender.work.lent = nil
	}
}

// reportFailure tells the lender's write buffer if the borrower has failed. The caller must hold
// the lender's mutex. It accepts a nil loan.
func (l *loan) reportFailure() {
	if l != nil && l.hasFailed.Load() {
		l.lender.work.writeBuffer.CancelTruncation()
		l.writer.settleBuffer(l.lender)
	}
}

// endUnderLock ends the loan because the lender is about to give up its write lock. If that strands
// writes of the borrower, it marks the value. No commit by the borrower may be in progress. It
// accepts a nil loan.
func (l *loan) endUnderLock(c *lockd.Call) {
	if l == nil {
		return
	}
	l.end()
	if l.writer.host.HasUnfinishedWork(&l.lender.lock, lockd.BorrowedWrites) {
		l.writer.markValueInvalid(c, l.lender)
		l.writer.host.SetInvalidatesOnLoss(&l.lender.lock, lockd.BorrowedWrites, false)
	}
}

// endAndAwaitCommit is like endUnderLock, but first waits for a commit that is already in progress.
func (l *loan) endAndAwaitCommit(c *lockd.Call) {
	if l == nil {
		return
	}
	l.end()
	l.writer.lockAfterCommit(c, l.lender)
	l.lender.mu.Unlock()
	l.endUnderLock(c)
}

// pendingClose returns a channel to wait on if the borrower is being closed, and nil otherwise.
// close(2) returns before a bare truncation is committed, and whatever the program does next with
// the lender must come after that commit. It accepts a nil loan.
func (l *loan) pendingClose() chan struct{} {
	if l == nil || !l.isClosing.Load() {
		return nil
	}
	return l.closed
}

// finishClose ends the loan after the borrower's final commit. It accepts a nil loan.
func (l *loan) finishClose() {
	if l == nil {
		return
	}
	l.end()
	close(l.closed)
}
