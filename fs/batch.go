package fs

import (
	"hash/maphash"
	"slices"
	"syscall"
)

// batch holds the uncommitted writes of one handle; commit.go commits it. It begins with O_TRUNC or the first write, on the value of that
// moment, and ends with a commit, a failure or a discard. The zero value is no batch.
//
//	          O_TRUNC                write                      commit
//	none ───────────────► truncated ───────► dirty ──────────────────────► none
//	  └───────────────── write ────────────────▲ │ refused write, failed commit
//	                                             └──────────► failed ── FLUSH ──► none
//
// A truncated batch counts as unwritten: it is committed together with the first write, or at the RELEASE.
type batch struct {
	state         batchState
	base          uint64        // generation of the value at the begin
	baseHash      uint64        // of that value; 0: unknown
	beforeLock    bool          // O_TRUNC came before the grant of the lock: the first write sets base
	data          []byte        // the whole new value
	failure       syscall.Errno // in state batchFailed
	mtime         *int64        // set by utimensat(2) after the last write; nil: the file gets the time of the commit
	writers       []uint64      // lock owners of the WRITEs since the last commit
	unknownWriter bool          // there was also a WRITE without a lock owner, that is from a mapping
}

type batchState uint8

const (
	batchNone batchState = iota
	batchTruncated
	batchDirty
	batchFailed
)

// valueLimit is the maximum size of a value, and the errno of writes beyond it.
type valueLimit struct {
	size  int
	errno syscall.Errno
}

// begin begins a batch on a value, if there is none. It copies the value.
func (b *batch) begin(value []byte, generation uint64) {
	if b.state == batchNone && b.data == nil {
		b.base, b.baseHash, b.data = generation, hashValue(value), slices.Clone(value)
	}
	if b.beforeLock {
		b.base, b.baseHash, b.beforeLock = generation, hashValue(value), false
	}
}

// followGeneration bases the batch on the present generation if the value is still that of its begin.
// A rename or a link raises the generation without a new value, and must not cost the writes.
func (b *batch) followGeneration(value []byte, generation uint64) {
	if generation != b.base && hashValue(value) == b.baseHash {
		b.base = generation
	}
}

var valueSeed = maphash.MakeSeed()

func hashValue(value []byte) uint64 { return maphash.Bytes(valueSeed, value) | 1 }

// truncate begins a batch for O_TRUNC. granted is false if the handle's lock is not granted yet.
func (b *batch) truncate(value []byte, generation uint64, granted bool) {
	*b = batch{state: batchTruncated, base: generation, baseHash: hashValue(value), beforeLock: !granted}
}

// write writes p at off, or at the end, and fills a gap with zeros. The batch must have begun. A write beyond the limit writes nothing and
// makes the batch fail.
func (b *batch) write(p []byte, off uint64, atEnd bool, limit valueLimit) syscall.Errno {
	if b.state == batchFailed {
		return b.failure
	}
	if atEnd {
		off = uint64(len(b.data))
	}
	if off > uint64(limit.size) || uint64(len(p)) > uint64(limit.size)-off {
		return b.fail(limit.errno)
	}
	b.data = writeAt(b.data, int(off), p)
	b.state, b.mtime = batchDirty, nil
	return 0
}

// resize is ftruncate(2). The batch must have begun.
func (b *batch) resize(size uint64, limit valueLimit) syscall.Errno {
	switch {
	case b.state == batchFailed:
		return b.failure
	case size > uint64(limit.size):
		return b.fail(limit.errno)
	case size <= uint64(len(b.data)):
		b.data = b.data[:size]
	default:
		b.data = append(b.data, make([]byte, int(size)-len(b.data))...)
	}
	b.state, b.mtime = batchDirty, nil
	return 0
}

// setTime is utimensat(2). cp -p and tar call it before the close, so the file must get this time instead of that of the commit.
func (b *batch) setTime(mtime int64) {
	if b.state == batchTruncated || b.state == batchDirty {
		b.mtime = &mtime
	}
}

// replace replaces the batch by one with a whole new value for that generation. The batch owns v from then on.
func (b *batch) replace(v []byte, generation uint64) {
	*b = batch{state: batchDirty, base: generation, data: v}
}

// addWriter notes the lock owner of a WRITE, if the kernel sent one.
func (b *batch) addWriter(owner uint64, known bool) {
	switch {
	case !known:
		b.unknownWriter = true
	case !slices.Contains(b.writers, owner):
		b.writers = append(b.writers, owner)
	}
}

// hasWriter reports whether a lock owner may have written to the batch.
func (b *batch) hasWriter(owner uint64) bool {
	return b.unknownWriter || slices.Contains(b.writers, owner)
}

// fail makes every later write, fsync and close return errno, until a FLUSH discards the batch. It returns errno.
func (b *batch) fail(errno syscall.Errno) syscall.Errno {
	b.state, b.failure, b.data = batchFailed, errno, nil
	return errno
}

// discard ends the batch.
func (b *batch) discard() { *b = batch{} }

// uncommittedValue returns the new value. ok is false if there are no writes and the committed value counts.
func (b *batch) uncommittedValue() (value []byte, ok bool) {
	return b.data, b.state == batchDirty || b.state == batchTruncated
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
