// Package writebuffer keeps what a program has written to an open file and has not committed yet. Other
// programs see nothing of a draft. Package fs commits it as a whole, for example when the file is
// closed.
package writebuffer

import (
	"hash/maphash"
	"slices"
	"syscall"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Buffer holds the uncommitted writes of one handle. It begins with O_TRUNC or the first write, on
// the value of that moment, and ends with a commit, a failure or a discard. The zero value is no
// draft.
//
//	          O_TRUNC                write                      commit
//	none ───────────────► truncated ───────► dirty ──────────────────────► none
//	  └───────────────── write ────────────────▲ │ refused write, failed commit
//	                                             └──────────► failed ── FLUSH ──► none
//
// A truncated draft counts as unwritten: it is committed together with the first write, or at the
// RELEASE.
type Buffer struct {
	state          State
	baseGeneration uint64 // generation of the value at the begin
	baseHash       uint64 // of that value; 0: unknown
	// O_TRUNC came before the grant of the lock: the first write sets base
	beforeLock bool
	data       []byte        // the whole new value
	failure    syscall.Errno // in state Failed
	// set by utimensat(2) after the last write; nil: the file gets the time of the commit
	mtime   *int64
	writers []uint64 // lock owners of the WRITEs since the last commit
	// there was also a WRITE without a lock owner, that is from a mapping
	hasMappedWrites bool
}

// State is the state of a draft. Its values are handed over to the next daemon.
type State uint8

const (
	None State = iota
	Truncated
	Dirty
	Failed
)

// Limit is the maximum size of a value, and the errno of writes beyond it.
type Limit struct {
	Size  int
	Errno syscall.Errno
}

// State returns the state of the draft.
func (d *Buffer) State() State { return d.state }

// Failure returns the errno of a draft in the state Failed.
func (d *Buffer) Failure() syscall.Errno { return d.failure }

// Len returns the length of the new value.
func (d *Buffer) Len() int { return len(d.data) }

// Memory returns the bytes that are allocated for the new value.
func (d *Buffer) Memory() int { return cap(d.data) }

// Command returns the command that commits the draft as the value of a file.
func (d *Buffer) Command(ino uint64) *statepb.Commit {
	return &statepb.Commit{
		Ino:            ino,
		BaseGeneration: d.baseGeneration,
		Change:         &statepb.Commit_Whole{Whole: d.data},
		Mtime:          d.mtime,
	}
}

// Start begins a draft on a value, if there is none. It copies the value.
func (d *Buffer) Start(value []byte, generation uint64) {
	if d.state == None && d.data == nil {
		d.baseGeneration, d.baseHash, d.data = generation, hashValue(value), slices.Clone(value)
	}
	if d.beforeLock {
		d.baseGeneration, d.baseHash, d.beforeLock = generation, hashValue(value), false
	}
}

// FollowGeneration bases the draft on the present generation if the value is still that of its
// begin. A rename or a link raises the generation without a new value, and must not cost the
// writes.
func (d *Buffer) FollowGeneration(value []byte, generation uint64) {
	if generation != d.baseGeneration && hashValue(value) == d.baseHash {
		d.baseGeneration = generation
	}
}

var valueSeed = maphash.MakeSeed()

func hashValue(value []byte) uint64 { return maphash.Bytes(valueSeed, value) | 1 }

// Truncate begins a draft for O_TRUNC. granted is false if the handle's lock is not granted yet.
func (d *Buffer) Truncate(value []byte, generation uint64, granted bool) {
	*d = Buffer{state: Truncated, baseGeneration: generation, baseHash: hashValue(value), beforeLock: !granted}
}

// Write writes p at off, or at the end, and fills a gap with zeros. The draft must have begun. A
// write beyond the limit writes nothing and makes the draft fail.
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

// Resize is ftruncate(2). The draft must have begun.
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

// SetTime is utimensat(2). cp -p and tar call it before the close, so the file must get this time
// instead of that of the commit.
func (d *Buffer) SetTime(mtime int64) {
	if d.state == Truncated || d.state == Dirty {
		d.mtime = &mtime
	}
}

// Replace replaces the draft by one with a whole new value for that generation. The draft owns v
// from then on.
func (d *Buffer) Replace(v []byte, generation uint64) {
	*d = Buffer{state: Dirty, baseGeneration: generation, data: v}
}

// AddWriter notes the lock owner of a WRITE, if the kernel sent one.
func (d *Buffer) AddWriter(owner uint64, known bool) {
	switch {
	case !known:
		d.hasMappedWrites = true
	case !slices.Contains(d.writers, owner):
		d.writers = append(d.writers, owner)
	}
}

// HasMappedWrites reports whether the kernel has written pages of a mapping to the draft.
func (d *Buffer) HasMappedWrites() bool { return d.hasMappedWrites }

// HasWriter reports whether a lock owner may have written to the draft.
func (d *Buffer) HasWriter(owner uint64) bool {
	return d.hasMappedWrites || slices.Contains(d.writers, owner)
}

// Fail makes every later write, fsync and close return errno, until a FLUSH discards the draft. It
// returns errno.
func (d *Buffer) Fail(errno syscall.Errno) syscall.Errno {
	d.state, d.failure, d.data = Failed, errno, nil
	return errno
}

// Discard ends the draft.
func (d *Buffer) Discard() { *d = Buffer{} }

// Value returns the new value. ok is false if there are no writes and the committed value counts.
func (d *Buffer) Value() (value []byte, ok bool) {
	return d.data, d.state == Dirty || d.state == Truncated
}

// writeAt returns v with p at off. It extends v as needed and fills a gap with zeros.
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
