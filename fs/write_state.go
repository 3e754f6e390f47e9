package fs

import (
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

	redirection       process.Redirection // see redirections.go
	quorumProvenUntil time.Duration       // see quorum_proof.go
	lastWrites        writeRun            // see ring_writes.go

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
