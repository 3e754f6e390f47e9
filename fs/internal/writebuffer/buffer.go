// Package writebuffer holds the uncommitted writes to an open file, and decides what becomes of
// them. Package fs reports each write, close, kill, failure and loss, and carries out the result.
// The package does no I/O. It keeps two of the rules in the manual's values.md:
//
//   - A valid value is one that a writer put together. Once a write has been discarded or refused,
//     the descriptor's offset and truncation no longer match any value, so the buffer refuses
//     further writes until the program starts a new value. Appends need neither; see appends.go.
//   - A write that was accepted is committed, or the value is marked invalid. See [Buffer.TakeMark].
//     If a killed helper has left its bytes among those of others, both happen; see helpers.go.
//
// These are the main transitions:
//
//	      O_TRUNC                a living process closes
//	None ─────────► Unconfirmed ─────────────────────────► Truncated
//	 │ ▲                 │ write                               │ write
//	 │ └─── commit ───┐  ▼                                     │
//	 └───── write ───► Dirty ◄─────────────────────────────────┘
//	                    │ ▲
//	  refusal, kill,    │ └───────────── new value ────────────┐
//	  failed commit     ▼                                      │
//	                  Failed ────── a writer closes ─────► Discarded
package writebuffer

import (
	"slices"
	"syscall"
)

// State is the state of a Buffer. The values must not change, because they are handed over in a
// reload.
type State uint8

const (
	None      State = iota // nothing is uncommitted
	Truncated              // only O_TRUNC, which the last close commits
	Dirty                  // writes, which a close commits; see Buffer.Close
	Failed                 // writes were dropped, and close(2) has yet to tell a writer
	// Unconfirmed is like Truncated, but the last close discards the truncation. Either the
	// descriptor was last closed by a killed process, or it has not been closed at all: the kernel
	// sends only RELEASE when it abandons an open.
	Unconfirmed
	Discarded // like Failed, but the lock can be converted or unlocked again
)

// Buffer holds one open file's uncommitted writes. The zero value is in state None.
type Buffer struct {
	state State
	draft
	failure syscall.Errno // in states Failed and Discarded; 0 if the writes were superseded

	writers []uint64 // lock owners of the WRITEs since the last commit
	// hasMappedWrites is set after a WRITE from a memory mapping. Such a WRITE has no lock owner.
	hasMappedWrites bool

	// mayAppend is set in states Failed and Discarded if nothing but appends was dropped.
	mayAppend bool
	refusals  []Refusal // see refuseAppender
	leftovers []uint64  // see EndCommand

	isMarkDue bool
}

// Limit is the maximum size of a value, with the errno for writes that would exceed it.
type Limit struct {
	Size  int
	Errno syscall.Errno
}

// Writer identifies the process that writes.
type Writer struct {
	Owner     uint64 // the kernel's lock owner ID
	IsMapping bool   // the kernel writes back a memory mapping, and names no owner
}

// Edit describes the circumstances of a write or an ftruncate(2).
type Edit struct {
	Writer  Writer
	Current Version
	Limit   Limit
	// Admit may refuse the edit, given the buffer's new length. Nil admits everything.
	Admit func(length int) syscall.Errno
}

func (b *Buffer) State() State { return b.state }

// IsPending reports whether the buffer has a value to commit. If the lock ends while it does, the
// file's value must be marked invalid.
func (b *Buffer) IsPending() bool { return b.state == Dirty || b.IsOnlyTruncated() }

// IsOnlyTruncated reports whether no write has followed O_TRUNC.
func (b *Buffer) IsOnlyTruncated() bool { return b.state == Truncated || b.state == Unconfirmed }

// Value returns the buffered value. ok is false if there is none, in which case the caller should
// use the committed value.
func (b *Buffer) Value() (value []byte, ok bool) { return b.data, b.IsPending() }

// Failure returns the error that fsync(2) reports for dropped writes, or 0.
func (b *Buffer) Failure() syscall.Errno { return b.failure }

// HasMappedWrites reports whether the buffer contains pages written back from a memory mapping.
func (b *Buffer) HasMappedWrites() bool { return b.hasMappedWrites }

// TakeMark reports, once, that the file's value must be marked invalid. Call it after every event.
func (b *Buffer) TakeMark() bool {
	isDue := b.isMarkDue
	b.isMarkDue = false
	return isDue
}

// Truncate empties the buffer for O_TRUNC. hasLock is false if the lock has yet to be granted.
func (b *Buffer) Truncate(current Version, hasLock bool) {
	*b = Buffer{state: Unconfirmed}
	b.setBase(current)
	b.isBeforeLock = !hasLock
}

// Write writes p at off, filling any gap with zeros.
func (b *Buffer) Write(e Edit, p []byte, off uint64) syscall.Errno {
	return b.edit(e, func() bool {
		if e.Writer.IsMapping && b.IsPending() {
			// A mapping cannot extend a file, but the kernel may be going by a reader's size.
			off = min(off, uint64(len(b.data)))
			p = p[:min(len(p), len(b.data)-int(off))]
		}
		b.onlyAppends = false
		return b.writeAt(p, off, e.Limit.Size)
	})
}

// Append writes p at the end of the value.
func (b *Buffer) Append(e Edit, p []byte) syscall.Errno {
	// The remaining writers have lost their appends, and have yet to hear of it from close(2).
	if b.state == Discarded && b.mayAppend && len(b.writers) == 0 {
		b.Restart()
	}
	return b.edit(e, func() bool {
		if !b.writeAt(p, uint64(len(b.data)), e.Limit.Size) {
			return false
		}
		b.noteAppend(e.Writer.Owner, len(p))
		return true
	})
}

// Rewrite starts a new value with the contents p, even after a failure.
func (b *Buffer) Rewrite(e Edit, p []byte) syscall.Errno {
	b.Restart()
	_ = b.takeRefusal(e.Writer.Owner)
	return b.edit(e, func() bool {
		b.onlyAppends = false
		b.hasKilledWriter = false
		b.leftovers = nil
		b.data = nil
		return b.writeAt(p, 0, e.Limit.Size)
	})
}

// Restart forgets a failure, because the next write starts a new value.
func (b *Buffer) Restart() {
	if !b.IsPending() {
		*b = Buffer{refusals: b.refusals}
	}
}

// Resize implements ftruncate(2). A size of 0 starts a new value.
func (b *Buffer) Resize(e Edit, size uint64) syscall.Errno {
	if size == 0 {
		return b.Rewrite(e, nil)
	}
	return b.edit(e, func() bool {
		b.onlyAppends = false
		b.data = b.data[:min(size, uint64(len(b.data)))]
		return b.writeAt(nil, size, e.Limit.Size)
	})
}

// edit applies a change, which returns false if the value would exceed its limit.
func (b *Buffer) edit(e Edit, change func() bool) syscall.Errno {
	if errno := b.refusalOf(e.Writer.Owner); errno != 0 {
		return errno
	}
	switch b.state {
	case Failed, Discarded:
		return b.Refuse(e.Writer, b.failure)
	case None:
		b.copyFrom(e.Current)
	case Truncated, Unconfirmed: // the new value does not depend on the version at the open
		b.setBase(e.Current)
	}

	if !change() {
		return b.Refuse(e.Writer, e.Limit.Errno)
	}
	if e.Admit != nil {
		if errno := e.Admit(len(b.data)); errno != 0 {
			return b.Refuse(e.Writer, errno)
		}
	}
	b.addWriter(e.Writer)
	b.state = Dirty
	b.mtime = nil
	return 0
}

// SetTime records an mtime set with utimensat(2), to be used instead of the time of the commit. cp
// -p and tar rely on this, because they set the time before they close the file.
func (b *Buffer) SetTime(mtime int64) {
	if b.IsPending() {
		b.mtime = &mtime
	}
}

// Refuse records that a write could not be accepted, and returns the error for it.
func (b *Buffer) Refuse(w Writer, errno syscall.Errno) syscall.Errno {
	if b.state == Discarded {
		return syscall.EIO
	}
	if b.hasAppendsOfOthers(w.Owner) {
		b.refuseAppender(w.Owner, errno)
		return errno
	}
	b.addWriter(w)
	b.Fail(errno)
	return errno
}

// Fail drops the buffered value, as after a failed commit. Each of its writers gets the error from
// close(2).
func (b *Buffer) Fail(errno syscall.Errno) {
	b.isMarkDue = b.isMarkDue || b.IsPending()
	switch {
	case b.IsPending():
		b.mayAppend = b.onlyAppends
	case b.state == None: // the draft, if any, has only the write that is being refused
		b.mayAppend = true
	}
	b.draft = draft{}
	b.state = Failed
	b.failure = errno
	if len(b.writers) == 0 && !b.hasMappedWrites {
		b.state = Discarded
		b.failure = syscall.EIO
	}
}

// Abandon drops a pending value that its program can no longer finish.
func (b *Buffer) Abandon() {
	if b.IsPending() {
		b.Fail(syscall.EIO)
	}
}

// RefuseRest makes later writes fail, because they would continue a value whose start is missing. It
// only affects a buffer in state None, so nothing is dropped or marked.
func (b *Buffer) RefuseRest() {
	if b.state == None {
		b.state = Discarded
	}
}

// NoteCommit records that the buffered value has been stored. A write that was refused during the
// commit still counts.
func (b *Buffer) NoteCommit() {
	if b.IsPending() {
		*b = Buffer{refusals: b.refusals, leftovers: b.leftovers, isMarkDue: b.hasKilledWriter}
	}
}

// NoteReplacement records that a whole value has been stored through the same descriptor, with an
// ioctl. It takes the place of buffered and dropped writes alike.
func (b *Buffer) NoteReplacement() { *b = Buffer{} }

// Supersede records that the same holder has committed a value through another descriptor. That is
// no failure, but later writes cannot continue the ones that it has replaced.
func (b *Buffer) Supersede() {
	if b.IsPending() {
		*b = Buffer{state: Discarded, mayAppend: b.onlyAppends, refusals: b.refusals, leftovers: b.leftovers}
	}
}

// CancelTruncation records that the holder has failed to store a value in some other way. The
// truncation by `9>FILE` only made room for that value, and must not be committed in its place.
func (b *Buffer) CancelTruncation() {
	if b.IsOnlyTruncated() {
		b.Abandon()
	}
}

// Close records that a living process closes one of the descriptors, and reports whether that
// commits the buffer. Call FinishClose afterwards.
//
// A truncation alone waits for the last close, because a shell closes a duplicate before its command
// writes. Pass isLastChance if the lock may be gone by then.
func (b *Buffer) Close(owner uint64, isLastChance bool) (commits bool) {
	b.takeLeftover(owner)
	if b.IsOnlyTruncated() {
		b.state = Truncated
		return isLastChance
	}
	haveWritersLeft := len(b.writers) == 0
	return b.state == Dirty && (b.HasWriter(owner) || haveWritersLeft)
}

// Leave takes the place of Close if a process closes its last descriptor, and leaves the commit to
// others. The buffer forgets the writer, because the kernel reuses lock owner IDs.
func (b *Buffer) Leave(owner uint64) {
	b.Close(owner, false)
	if b.IsPending() {
		b.removeWriter(owner)
	}
}

// FinishClose returns the result of a process's close(2).
func (b *Buffer) FinishClose(owner uint64) syscall.Errno {
	if errno := b.takeRefusal(owner); errno != 0 {
		return errno
	}
	if b.IsPending() || !b.HasWriter(owner) {
		return 0
	}
	errno := b.failure
	b.removeWriter(owner)
	b.state = Discarded
	b.failure = syscall.EIO
	return errno
}

// Kill records that a process with one of the descriptors is being killed. The death of the lock's
// holder marks the value even if nothing is pending, because the holder's work is unfinished.
func (b *Buffer) Kill(owner uint64, isHolder bool) {
	_ = b.takeRefusal(owner)
	if b.takeLeftover(owner) {
		b.isMarkDue = true
	}
	switch {
	case !isHolder && b.hasAppendsOfOthers(owner):
		b.dropAppender(owner)
	case !isHolder && b.hasWritesOfOthers(owner):
		b.KillHelper(owner)
	case isHolder || b.HasWriter(owner):
		b.Abandon()
		b.removeWriter(owner)
		if b.state == Failed {
			b.state = Discarded
		}
		b.isMarkDue = b.isMarkDue || isHolder
	case b.state == Truncated:
		b.state = Unconfirmed
	}
}

// Release records that the last descriptor is gone, and reports whether that commits the buffer.
func (b *Buffer) Release() (commits bool) {
	if b.state == Unconfirmed {
		b.Abandon()
	}
	return b.IsPending()
}

func (b *Buffer) addWriter(w Writer) {
	switch {
	case w.IsMapping:
		b.hasMappedWrites = true
	case !slices.Contains(b.writers, w.Owner):
		b.writers = append(b.writers, w.Owner)
	}
}

func (b *Buffer) removeWriter(owner uint64) {
	b.writers = slices.DeleteFunc(b.writers, func(other uint64) bool { return other == owner })
	b.hasMappedWrites = false
}

// HasWriter reports whether the given lock owner may have written to the buffer.
func (b *Buffer) HasWriter(owner uint64) bool {
	return b.hasMappedWrites || slices.Contains(b.writers, owner)
}
