package fs

import (
	"sync/atomic"

	"github.com/lockfs/lockfs/lockd"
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
