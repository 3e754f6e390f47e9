// Package writebuffer buffers the uncommitted writes to an open file. They are invisible to other
// programs until package fs commits the whole buffer atomically, for example when the file is
// closed.
package writebuffer

import (
	"hash/maphash"
	"slices"
	"syscall"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Buffer holds one file handle's uncommitted writes. It starts in state None, which is the zero
// value. On O_TRUNC or the first write, it records the file's current value as its base. It returns
// to None when it is committed or discarded.
//
//	          O_TRUNC                write                      commit
//	None ───────────────► Truncated ───────► Dirty ──────────────────────► None
//	  └───────────────── write ────────────────▲ │ refused write, failed commit
//	                                             └──────────► Failed ── FLUSH ──► None
//
// Truncation alone does not count as a write. If no write follows, the truncation is not committed
// until RELEASE.
type Buffer struct {
	state          State
	baseGeneration uint64 // generation of the value that the buffer is based on
	baseHash       uint64 // hash of that value; 0: unknown
	// beforeLock is set if the buffer was truncated before the handle's lock was granted. The
	// file's value may change before the grant, so the first write must update baseGeneration and
	// baseHash.
	beforeLock bool
	data       []byte        // the whole new value
	failure    syscall.Errno // in state Failed
	// mtime is the time set by utimensat(2) after the last write. If it is nil, the file gets the
	// time of the commit.
	mtime   *int64
	writers []uint64 // lock owners of the WRITEs since the last commit
	// hasMappedWrites is set after a WRITE from a memory mapping. Such a WRITE has no lock owner.
	hasMappedWrites bool
}

// State is the state of a Buffer. The values must not change, because they are handed over in a
// reload.
type State uint8

const (
	None State = iota
	Truncated
	Dirty
	Failed
)

// Limit is the maximum size of a value, with the errno for writes that would exceed it.
type Limit struct {
	Size  int
	Errno syscall.Errno
}

func (d *Buffer) State() State { return d.state }

// Failure returns the error that put the buffer into the Failed state.
func (d *Buffer) Failure() syscall.Errno { return d.failure }

// Len returns the length of the buffered value.
func (d *Buffer) Len() int { return len(d.data) }

// Memory returns the number of bytes allocated for the new value.
func (d *Buffer) Memory() int { return cap(d.data) }

// Command returns the command that commits the buffer as the value of the file ino.
func (d *Buffer) Command(ino uint64) *statepb.Commit {
	return &statepb.Commit{
		Ino:            ino,
		BaseGeneration: d.baseGeneration,
		Change:         &statepb.Commit_Whole{Whole: d.data},
		Mtime:          d.mtime,
	}
}

// Start prepares the buffer for a write, given the file's current value. An unused buffer is filled
// with a copy of the value. A buffer that was truncated before the handle got its lock stays empty,
// but takes the value as its new base: the version that its commit will replace.
func (d *Buffer) Start(value []byte, generation uint64) {
	if d.state == None && d.data == nil {
		d.baseGeneration = generation
		d.baseHash = hashValue(value)
		d.data = slices.Clone(value)
	}
	if d.beforeLock {
		d.baseGeneration = generation
		d.baseHash = hashValue(value)
		d.beforeLock = false
	}
}

// FollowGeneration rebases the buffer on the file's current generation, provided that the value
// itself is unchanged. A rename or link increases the generation without changing the value, and
// must not cause the buffered writes to be rejected. It reports whether the base has changed.
func (d *Buffer) FollowGeneration(value []byte, generation uint64) bool {
	if d.baseHash == 0 || generation == d.baseGeneration || hashValue(value) != d.baseHash {
		return false
	}
	d.baseGeneration = generation
	return true
}

// RestoreBase lets an imported buffer follow generations again, given the file's current value. The
// hash of the base is not handed over, because each process has its own seed.
func (d *Buffer) RestoreBase(value []byte, generation uint64) {
	if generation == d.baseGeneration {
		d.baseHash = hashValue(value)
	}
}

var valueSeed = maphash.MakeSeed()

func hashValue(value []byte) uint64 { return maphash.Bytes(valueSeed, value) | 1 }

// Truncate empties the buffer for O_TRUNC, given the file's current value and generation. Pass true
// for granted if the handle already holds its lock.
func (d *Buffer) Truncate(value []byte, generation uint64, granted bool) {
	*d = Buffer{state: Truncated, baseGeneration: generation, baseHash: hashValue(value), beforeLock: !granted}
}

// Write writes p at off, or appends it if atEnd is set, filling any gap with zeros. Start must have
// been called. A write that would exceed the limit discards all buffered data, and later writes
// return the same error (see [Buffer.Fail]).
func (d *Buffer) Write(p []byte, off uint64, atEnd bool, limit Limit) syscall.Errno {
	if d.state == Failed {
		return d.failure
	}
	if atEnd {
		off = uint64(len(d.data))
	}
	if off > uint64(limit.Size) || uint64(len(p)) > uint64(limit.Size)-off {
		return d.Fail(limit.Errno)
	}
	d.data = writeAt(d.data, int(off), p)
	d.state, d.mtime = Dirty, nil
	return 0
}

// Resize implements ftruncate(2) on the buffered value. Start must have been called.
func (d *Buffer) Resize(size uint64, limit Limit) syscall.Errno {
	switch {
	case d.state == Failed:
		return d.failure
	case size > uint64(limit.Size):
		return d.Fail(limit.Errno)
	case size <= uint64(len(d.data)):
		d.data = d.data[:size]
	default:
		d.data = append(d.data, make([]byte, int(size)-len(d.data))...)
	}
	d.state, d.mtime = Dirty, nil
	return 0
}

// SetTime records an mtime set with utimensat(2), to be used instead of the time of the commit. cp
// -p and tar rely on this, because they set the time before they close the file.
func (d *Buffer) SetTime(mtime int64) {
	if d.state == Truncated || d.state == Dirty {
		d.mtime = &mtime
	}
}

// Replace sets the buffer's contents to v, and takes ownership of v. The other arguments are the
// committed value that the buffer will replace, and its generation.
func (d *Buffer) Replace(v, base []byte, generation uint64) {
	*d = Buffer{state: Dirty, baseGeneration: generation, baseHash: hashValue(base), data: v}
}

// AddWriter records the lock owner ID that the kernel sent with a WRITE. The known argument is
// false if the kernel sent none, which means that the write came from a memory mapping.
func (d *Buffer) AddWriter(owner uint64, known bool) {
	switch {
	case !known:
		d.hasMappedWrites = true
	case !slices.Contains(d.writers, owner):
		d.writers = append(d.writers, owner)
	}
}

// HasMappedWrites reports whether the buffer contains pages written back from a memory mapping.
func (d *Buffer) HasMappedWrites() bool { return d.hasMappedWrites }

// HasWriter reports whether the given lock owner may have written to the buffer.
func (d *Buffer) HasWriter(owner uint64) bool {
	return d.hasMappedWrites || slices.Contains(d.writers, owner)
}

// Fail drops the buffered data, puts the buffer in the Failed state, and returns errno. From then
// on, write(2), fsync(2) and close(2) fail with that error. The buffer is reset once close(2) has
// reported the error.
func (d *Buffer) Fail(errno syscall.Errno) syscall.Errno {
	d.state = Failed
	d.failure = errno
	d.data = nil
	return errno
}

// Discard drops all buffered writes, and clears any error that Fail has recorded.
func (d *Buffer) Discard() { *d = Buffer{} }

// Value returns the buffered value. ok is false if there is none, in which case the caller should
// use the committed value.
func (d *Buffer) Value() (value []byte, ok bool) {
	return d.data, d.state == Dirty || d.state == Truncated
}

// writeAt copies p into v at offset off, and returns the updated slice. It extends v as needed and
// fills any gap with zeros.
func writeAt(v []byte, off int, p []byte) []byte {
	if end := off + len(p); end > len(v) {
		v = slices.Grow(v, end-len(v))
		oldLen := len(v)
		v = v[:end]
		if off > oldLen {
			clear(v[oldLen:off])
		}
	}
	copy(v[off:], p)
	return v
}
