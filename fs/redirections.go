package fs

import (
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// A redirection is a descriptor that exists to receive one value, as in `generate >FILE`. Many
// processes may write parts of that value, and each of them closes its copy. The value is therefore
// committed at the last close, and discarded if any of them is killed.
//
// That commit happens during FLUSH, so that close(2) waits for it and returns its result. If the
// last close is not recognized, RELEASE commits instead.

// isRedirection reports whether h is a plain write-only open, or one of name@pw,held, and can still
// commit. The caller must hold mu.
//
// A descriptor that also serves as a lock is no redirection, because its holder may publish several
// values. That is one with another alias, or on which flock(2) has replaced the PW of the open.
func (h *handle) isRedirection() bool {
	if h.fs.rules.truncate != truncateInBuffer || h.flags&(openedAppend|writesReplace) != 0 || h.holderPID == 0 {
		return false
	}
	if h.isBorrower() {
		return h.hasWriteLock()
	}
	return h.lock.Mode() == queue.PW && !nodeid.IsAlias(h.nodeID())
}

// isBorrower reports whether h was opened as name@pw,held. The caller must hold mu.
func (h *handle) isBorrower() bool { return h.work != nil && h.work.borrowed != nil }

// findRemaining tells who still has a redirection that the caller is closing. For other handles, the
// result is process.UnknownRemain. The caller must hold mu, which is released during the search.
func (h *handle) findRemaining(c *lockd.Call) process.Remaining {
	if !h.isRedirection() {
		return process.UnknownRemain
	}
	_, isPending := h.work.uncommittedValue()
	if !isPending && (c.PID == h.lock.Opener || process.Tgid(c.PID) == h.holderPID) {
		return process.UnknownRemain // a descriptor that is only a lock does not pay for a search
	}

	closes := &h.ensureWork().closes
	d := process.Descriptor{Opener: h.holderPID, File: h.lock.File, Opened: h.lock.Opened}
	h.mu.Unlock()
	defer h.mu.Lock()
	c.ParkOnce()
	return closes.NoteClose(c.PID, d)
}

// noteClose reports a living process's close to the write buffer, and returns whether it commits.
// The caller must hold mu.
func (h *handle) noteClose(c *lockd.Call, owner uint64, remaining process.Remaining) (commits bool) {
	buffer := &h.work.writeBuffer
	switch remaining {
	case process.NobodyRemains:
		return buffer.Close(owner, true) || buffer.IsPending()
	case process.CloserRemains:
		buffer.Close(owner, false)
		return false
	case process.OthersRemain:
		buffer.Leave(owner)
		return false
	}

	// A bare truncation normally waits for RELEASE. But an exit may release the lender before its
	// borrower. And if the lock is gone, only a commit that fails now can tell the program.
	isHolderExiting := h.isBorrower() && process.IsExiting(c.PID) && process.Tgid(c.PID) == h.holderPID
	isDoomed := !h.hasWriteLock() && (h.isBorrower() || !nodeid.IsAlias(h.nodeID()))
	return buffer.Close(owner, isHolderExiting || isDoomed)
}

// discardRedirection drops the value of a redirection if a signal kills any process that has it, even
// one that has written nothing yet. SIGPIPE is how the commands of a pipeline normally end. The caller
// must hold mu.
func (h *handle) discardRedirection(signal syscall.Signal) {
	if signal == syscall.SIGPIPE || !h.isRedirection() {
		return
	}
	buffer := &h.work.writeBuffer
	buffer.Abandon()
	if h.flags&openedEmpty != 0 && hasNeverHadValue(h.currentNode()) {
		buffer.RefuseRest() // O_TRUNC has left nothing pending
	}
}
