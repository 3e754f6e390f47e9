package writebuffer

import (
	"hash/maphash"
	"slices"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Version is a file's committed value.
type Version struct {
	Value      []byte
	Generation uint64
}

// draft is the contents of a Buffer: a new value, and its base, which is the version to replace.
type draft struct {
	data []byte
	// mtime is the time set by utimensat(2) after the last write. If it is nil, the file gets the
	// time of the commit.
	mtime *int64

	baseGeneration uint64
	baseHash       uint64 // 0: unknown
	baseLength     int
	// isBeforeLock is set if the buffer was truncated before its lock was granted. The file's value
	// may change until the grant, so the base is not known yet.
	isBeforeLock bool
	onlyAppends  bool  // data is the base, followed by writes with O_APPEND
	runs         []Run // who made those writes

	hasKilledWriter bool // see KillHelper
}

// Memory returns the number of bytes allocated for the new value.
func (d *draft) Memory() int { return cap(d.data) + cap(d.runs)*runSize }

// Command returns the command that commits the buffer as the value of the file ino. It returns nil
// if that would undo a change that someone else has made since the buffer was started.
func (d *draft) Command(ino uint64, current Version) *statepb.Commit {
	if d.isBeforeLock {
		d.setBase(current)
	}
	d.FollowGeneration(current)
	commit := &statepb.Commit{Ino: ino, Mtime: d.mtime}
	switch {
	case d.baseGeneration == current.Generation:
		commit.BaseGeneration = d.baseGeneration
		commit.Change = &statepb.Commit_Whole{Whole: d.data}
	case d.onlyAppends:
		// Rebasing could lose the race with a busy writer forever. This applies to any version.
		commit.Posix = true
		commit.Change = &statepb.Commit_Append{Append: d.data[d.baseLength:]}
	default:
		return nil
	}
	return commit
}

// FollowGeneration rebases the buffer on the file's current generation, provided that the value
// itself is unchanged. A rename or link increases the generation without changing the value, and
// must not cause the buffered writes to be rejected.
func (d *draft) FollowGeneration(current Version) {
	if d.baseHash != 0 && current.Generation != d.baseGeneration && hashValue(current.Value) == d.baseHash {
		d.baseGeneration = current.Generation
	}
}

// RestoreBase lets an imported buffer follow generations again. The hash of the base is not handed
// over, because each process has its own seed.
func (d *draft) RestoreBase(current Version) {
	if current.Generation == d.baseGeneration {
		d.baseHash = hashValue(current.Value)
	}
}

func (d *draft) setBase(v Version) {
	d.baseGeneration = v.Generation
	d.baseHash = hashValue(v.Value)
	d.baseLength = len(v.Value)
	d.isBeforeLock = false
}

func (d *draft) copyFrom(v Version) {
	*d = draft{data: slices.Clone(v.Value), onlyAppends: true}
	d.setBase(v)
}

// writeAt copies p to offset off, and fills any gap with zeros. It returns false if the write would
// end beyond the limit.
func (d *draft) writeAt(p []byte, off uint64, limit int) bool {
	if off > uint64(limit) || uint64(len(p)) > uint64(limit)-off {
		return false
	}
	if missing := int(off) + len(p) - len(d.data); missing > 0 {
		d.data = append(d.data, make([]byte, missing)...)
	}
	copy(d.data[off:], p)
	return true
}

var valueSeed = maphash.MakeSeed()

func hashValue(value []byte) uint64 { return maphash.Bytes(valueSeed, value) | 1 }
