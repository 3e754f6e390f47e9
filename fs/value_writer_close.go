package fs

import (
	"cmp"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// needsFlush reports whether a FLUSH may have work to do. Buffered writes may need to be committed.
// A write lock needs attention too: if the FLUSH comes from a holder that is being killed, the
// value must be marked invalid.
func (vw *valueWriter) needsFlush(h *handle) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.hasWriteLock() || h.writes().writeBufferState() != writebuffer.None
}

func (vw *valueWriter) flush(c *lockd.Call, h *handle, owner uint64) fuse.Status {
	exit := process.ExitOf(c.PID)
	h.mu.Lock()
	if exit.Signal == 0 {
		vw.noteOrderlyClose(h, c.PID)
	}
	outcome := vw.outcomeOfClose(c, h, owner, exit)
	h.mu.Unlock()

	isKilledHelper := outcome == process.OtherLeaves && exit.IsKilled
	if exit.Signal != 0 || outcome == process.CommandIsKilled || isKilledHelper {
		vw.flushKilled(c, h, owner, exit, outcome)
		return fuse.OK
	}

	errno := vw.flushWrites(c, h, owner, outcome)
	if exit.IsKilled {
		vw.invalidateIfHolder(c, h)
	}
	return fuse.Status(errno)
}

// flushWrites commits the write buffer if a close calls for that, and returns the result of close(2).
func (vw *valueWriter) flushWrites(c *lockd.Call, h *handle, owner uint64, outcome process.CloseOutcome) syscall.Errno {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work == nil {
		return 0
	}

	var errno syscall.Errno
	if vw.noteClose(c, h, owner, outcome) {
		h.mu.Unlock()
		errno = vw.commit(c, h)
		if errno == 0 && process.InOtherNamespace(c.PID) {
			vw.invalidateIfPossiblyKilled(c, h)
		}
		h.mu.Lock()
	}
	if outcome == process.CommandEnds {
		h.work.redirection.End()
	}
	return cmp.Or(h.work.writeBuffer.FinishClose(owner), errno)
}

// invalidateIfHolder handles an exit with a status of 128 or more. That is all that shows if the
// command under flock(1), `lockfs run` or a script has been killed. The other views imitate file
// systems where an exit status means nothing.
func (vw *valueWriter) invalidateIfHolder(c *lockd.Call, h *handle) {
	if vw.mountView == ViewLock && h.isHolder(c.PID) && !h.isValueMarked() {
		vw.awaitMarkOfExit(c, vw.startMarkUnderLock(h))
	}
}

// invalidateIfPossiblyKilled marks the value invalid after a FLUSH from another PID namespace has
// committed it. The daemon cannot inspect the writer, so it must assume that the writer was killed
// between two writes.
//
// In the dlmfs view, that assumption would lose all data from such writers, because an invalid
// value reads as empty. There, the value is invalidated only if the FLUSH was interrupted. The
// kernel interrupts it immediately if a signal such as SIGKILL, SIGTERM or SIGINT is pending.
func (vw *valueWriter) invalidateIfPossiblyKilled(c *lockd.Call, h *handle) {
	if vw.rules.fixedSize != 0 {
		select {
		case <-c.Cancel:
		default:
			return
		}
	}
	vw.markValueInvalid(c, h)
}

// flushKilled handles a FLUSH that shows a kill: of the closing process, or of the command that it
// has started. It commits nothing.
func (vw *valueWriter) flushKilled(c *lockd.Call, h *handle, owner uint64, exit process.Exit, outcome process.CloseOutcome) {
	isHolder := h.isHolder(c.PID)
	vw.lockAfterCommit(c, h) // a commit must not clear the mark
	if !isHolder {
		vw.noteKilledHeir(h, exit.Signal)
	}
	vw.noteKill(h, owner, isHolder && exit.IsKilled, outcome)
	marked := vw.settleBuffer(h)
	h.mu.Unlock()

	if exit.IsExiting {
		vw.awaitMarkOfExit(c, marked)
	} else {
		awaitMark(c, marked)
	}
}

// invalidateUnlessPersistent marks the value invalid, unless the lock is persistent and therefore
// outlives its descriptor.
func (vw *valueWriter) invalidateUnlessPersistent(c *lockd.Call, h *handle) {
	l, _ := vw.host.DescribeLock(&h.lock)
	if !h.isValueMarked() && l.Flags&queue.Persistent == 0 {
		vw.markValueInvalid(c, h)
	}
}

// A lastClose is what the last close of a handle has yet to do for its value.
type lastClose struct {
	commits        bool
	invalidates    bool
	borrowed, lent *loan
	borrowerClosed chan struct{} // nil unless the borrower of lent is being closed too
}

// needsCluster reports whether the close has to wait for finishLastClose.
func (l lastClose) needsCluster(h *handle) bool {
	return l.commits || l.lent != nil || (l.invalidates && !h.isValueMarked())
}

// endLoan lets the lender of a borrower continue.
func (l lastClose) endLoan() { l.borrowed.finishClose() }

// beginLastClose ends a handle's writes. It does not block.
func (vw *valueWriter) beginLastClose(h *handle) (last lastClose) {
	h.mu.Lock()
	if h.work != nil && h.work.writeBuffer.IsPending() {
		last.commits = h.work.writeBuffer.Release() && h.hasWriteLock()
		vw.sizes.noteLastClose(h, last.commits)
		vw.settleBuffer(h)
	}
	isMarkRequested := h.work != nil && h.work.invalidatesAtClose
	last.invalidates = (isMarkRequested || vw.isMarkDueForHeir(h)) && h.lock.Mode().Writes()
	if h.work != nil {
		last.borrowed = h.work.borrowed
		last.lent = h.work.lent
	}
	h.mu.Unlock()

	if last.borrowed != nil {
		last.borrowed.isClosing.Store(true)
	}
	last.borrowerClosed = last.lent.pendingClose()
	if last.borrowerClosed == nil {
		last.lent.end() // finishLastClose waits for a commit that the borrower has already started
	}
	return last
}

// finishLastClose commits or marks the value.
func (vw *valueWriter) finishLastClose(h *handle, last lastClose) {
	c := &lockd.Call{Origin: vw.originOf(h.nodeID())}
	if last.borrowerClosed != nil {
		<-last.borrowerClosed
	}
	if errno := vw.commit(c, h); errno != 0 {
		vw.log.Warn("cannot commit the value written before close", "ino", h.ino, "err", errno)
	} else if !last.invalidates && process.InOtherNamespace(h.lock.Opener) {
		vw.invalidateIfPossiblyKilled(c, h)
	}
	last.lent.endUnderLock(c)
	if last.invalidates {
		vw.invalidateUnlessPersistent(c, h)
	}
}

// A daemon that has detached, or a script's background job, holds a lock whose opener is gone. If it
// is killed, its work is as unfinished as the opener's would be. FLUSH shows how a process dies, but
// only RELEASE shows that it was the last one with the descriptor. So each FLUSH leaves its finding
// in the handle, and RELEASE marks the value.

// abruptSignals are SIGKILL and the signals of a crash. Others, such as SIGTERM and SIGPIPE, are how
// ordinary scripts stop a helper that happens to have inherited their lock.
var abruptSignals = []syscall.Signal{
	syscall.SIGKILL, syscall.SIGSEGV, syscall.SIGBUS, syscall.SIGABRT, syscall.SIGILL, syscall.SIGFPE,
	syscall.SIGTRAP, syscall.SIGSYS,
}

// minHeirTime is how long an heir must outlive the opener's close to count as the lock's holder. After
// `kill -9 $helper; exit`, the helper often closes last, although it was killed first. Telling that
// for certain would take a look into /proc at every close.
const minHeirTime = 250 * time.Millisecond

// noteOrderlyClose records the FLUSH of a thread that is not being killed. The caller must hold
// h.mu.
func (vw *valueWriter) noteOrderlyClose(h *handle, thread uint32) {
	h.flags &^= heirWasKilled
	if thread == h.lock.Opener || thread == h.holderPID {
		vw.hostMounts.openerCloseTimes.note(h.ino, vw.host.Now())
	}
}

// noteKilledHeir records the FLUSH of an heir that is dying of a signal. The caller must hold h.mu.
func (vw *valueWriter) noteKilledHeir(h *handle, signal syscall.Signal) {
	hasOutlivedOpener := vw.host.Now()-vw.hostMounts.openerCloseTimes.lastOf(h.ino) >= minHeirTime
	if h.holderPID != 0 && hasOutlivedOpener && slices.Contains(abruptSignals, signal) {
		h.flags |= heirWasKilled
	}
}

// isMarkDueForHeir reports whether the last close must mark the value. The caller must hold h.mu.
func (vw *valueWriter) isMarkDueForHeir(h *handle) bool {
	if h.flags&heirWasKilled == 0 {
		return false
	}
	n := h.currentNode()
	return n != nil && !n.Invalid
}
