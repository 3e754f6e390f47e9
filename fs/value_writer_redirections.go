package fs

import (
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// A redirection is a descriptor that exists to receive one value, as in `generate >FILE`. The value is
// committed when the command ends, and discarded if that is killed; process.Redirection says which
// process that is. Others that share the descriptor neither delay nor discard the value. What they
// write afterward is committed as on any other descriptor.
//
// The commit happens during FLUSH, so that the close or the exit waits for it. If the command's end is
// not recognized, RELEASE commits instead.

// isRedirection reports whether h is a plain write-only open, or one of name@pw,held, and can still
// commit. The caller must hold h.mu.
//
// A descriptor that also serves as a lock is no redirection, because its holder may publish several
// values. That is one with another alias, or on which flock(2) has replaced the PW of the open.
func (vw *valueWriter) isRedirection(h *handle) bool {
	if vw.rules.truncate != truncateInBuffer || h.flags&(openedAppend|writesReplace) != 0 || h.holderPID == 0 {
		return false
	}
	if vw.isBorrower(h) {
		return h.hasWriteLock()
	}
	return h.lock.Mode() == queue.PW && !nodeid.IsAlias(h.nodeID())
}

// isBorrower reports whether h was opened as name@pw,held. The caller must hold h.mu.
func (vw *valueWriter) isBorrower(h *handle) bool { return h.work != nil && h.work.borrowed != nil }

// outcomeOfClose tells what a FLUSH means for a redirection. For other handles, the result is
// process.NoCommand. The caller must hold h.mu, which is released while processes are inspected.
func (vw *valueWriter) outcomeOfClose(c *lockd.Call, h *handle, owner uint64, exit process.Exit) process.CloseOutcome {
	if !vw.isRedirection(h) || (h.work != nil && h.work.redirection.IsOver()) {
		return process.NoCommand
	}
	output, isPending := h.writes().uncommittedValue()
	isOnlyLock := !isPending && (h.work == nil || h.work.redirection.IsUnused())
	if isOnlyLock && !exit.IsKilled && vw.isThreadOfOpener(h, c.PID) {
		if exit.IsExiting {
			h.ensureWork().redirection.End()
		}
		return process.NoCommand
	}

	w := h.ensureWork()
	w.redirection.Begin()
	closing := process.Close{Thread: c.PID, Exit: exit, HasWritten: w.writeBuffer.HasWriter(owner), OutputLength: len(output)}
	d := process.Descriptor{Opener: h.holderPID, File: h.lock.File, Opened: h.lock.Opened}
	h.mu.Unlock()
	defer h.mu.Lock()
	c.ParkOnce()
	return w.redirection.NoteClose(closing, d)
}

// noteRedirectedWrite must precede a buffered write. The caller must hold h.mu.
func (vw *valueWriter) noteRedirectedWrite(h *handle, thread uint32) {
	if vw.isRedirection(h) && vw.isThreadOfOpener(h, thread) {
		h.ensureWork().redirection.NoteWriteOfOpener()
	}
}

// isThreadOfOpener is for a handle with a write lock. The caller must hold h.mu.
func (vw *valueWriter) isThreadOfOpener(h *handle, thread uint32) bool {
	return thread == h.lock.Opener || process.Tgid(thread) == h.holderPID
}

// noteClose reports to the write buffer a close that is no kill, and returns whether it commits. The
// caller must hold h.mu.
func (vw *valueWriter) noteClose(c *lockd.Call, h *handle, owner uint64, outcome process.CloseOutcome) (commits bool) {
	buffer := &h.work.writeBuffer
	switch outcome {
	case process.CommandEnds:
		return buffer.EndCommand(owner)
	case process.CloserStays:
		buffer.Close(owner, false)
		return false
	case process.OtherLeaves:
		buffer.Leave(owner)
		return false
	}

	// A bare truncation normally waits for RELEASE. But an exit may release the lender before its
	// borrower. And if the lock is gone, only a commit that fails now can tell the program.
	isHolderExiting := vw.isBorrower(h) && process.IsExiting(c.PID) && process.Tgid(c.PID) == h.holderPID
	isDoomed := !h.hasWriteLock() && (vw.isBorrower(h) || !nodeid.IsAlias(h.nodeID()))
	return buffer.Close(owner, isHolderExiting || isDoomed)
}

// noteKill reports a kill to the write buffer. The caller must hold h.mu.
func (vw *valueWriter) noteKill(h *handle, owner uint64, isHolderKilled bool, outcome process.CloseOutcome) {
	buffer := &h.ensureWork().writeBuffer
	switch outcome {
	case process.OtherLeaves:
		buffer.KillHelper(owner)
		return
	case process.CommandIsKilled:
		buffer.Abandon()
		h.work.redirection.End()
		if h.flags&openedEmpty != 0 && hasNeverHadValue(h.currentNode()) {
			buffer.RefuseRest() // O_TRUNC has left nothing pending
		}
	}
	buffer.Kill(owner, isHolderKilled)
}
