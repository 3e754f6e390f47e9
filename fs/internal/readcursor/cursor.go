// Package readcursor decides which version of a value each read of an open file gets. It does no
// I/O, and keeps one rule of the manual's values.md:
//
//	A descriptor that reads on stays on its version, also after EOF, unless the new value only adds
//	to it. So does one that reads by the size that it was given. Any other read gets the latest value.
//
// A read reads on if it starts after the start of the previous one, and no later than its end. A
// program that reads a value in several pieces therefore never mixes two values, and one that reads
// a field again and again gets the latest. Offsets and sizes are all that this package goes by.
package readcursor

import (
	"bytes"
	"hash/crc32"
)

// Read is a request for part of a value.
type Read struct {
	Offset uint64
	Size   uint64
	// IsPage is set if the kernel is filling its page cache, and not passing on a program's read.
	IsPage bool
	// IsSync is set if the program has asked for the latest value in every read, with O_SYNC. Only a
	// read that continues before EOF then stays on its version.
	IsSync bool
	// IsLinearizable is set on a linearizable mount. That is like IsSync, except that a read which
	// seeks back stays on its version too, because the mount also serves ordinary shell loops.
	IsLinearizable bool
}

// Relation says how a read relates to the previous one.
type Relation uint8

const (
	Unrelated Relation = iota
	Continues          // it starts where the previous read stopped
	// SeeksBack means that it starts within the previous read, after its start. Shells and head(1)
	// read a block, and then seek back to the first byte that they have not used.
	SeeksBack
	FollowsEOF // it asks again at the end, as buffered readers and tail -f do
	// UsesSize means that it is the first read after the reader was given the size. If that read
	// ended exactly there, it also covers reading backward and starting over once, as tail(1) does.
	UsesSize
)

// Cursor is where an open file's last read stopped, and in which version. The zero value is a file
// that has not been read.
type Cursor struct {
	version     []byte // nil after EOF, so that an idle reader keeps no old value alive
	start, next uint64 // the last read returned version[start:next]

	readsBackward bool // every read so far has ended at the size, or where the previous one started

	isAtEOF  bool
	lastSeen Fingerprint // at EOF, the value that a later one must extend
}

// Sized returns the cursor of a file that has not been read, but whose reader knows the length of
// the given version. That must not be empty.
func Sized(version []byte) Cursor { return Cursor{version: version} }

func (c Cursor) isSized() bool { return c.version != nil && c.next == 0 }

// Version returns the value that the cursor keeps in memory, or nil.
func (c Cursor) Version() []byte { return c.version }

// IsPassedBy reports whether a read reaches beyond the previous one.
func (c Cursor) IsPassedBy(r Read) bool { return r.Offset+r.Size > c.next }

// StartsLine reports whether a read starts just after a newline or a NUL of the version.
func (c Cursor) StartsLine(r Read) bool {
	if r.Offset == 0 || r.Offset > uint64(len(c.version)) {
		return false
	}
	previous := c.version[r.Offset-1]
	return previous == '\n' || previous == 0
}

// RelationOf classifies a read.
func (c Cursor) RelationOf(r Read) Relation {
	switch {
	case !r.IsPage && (c.isSized() || c.stepsBack(r) || c.startsOver(r)):
		return UsesSize
	case r.Offset == 0:
		return Unrelated
	case r.Offset == c.next && !c.isAtEOF:
		return Continues
	case r.IsPage || r.IsSync:
		return Unrelated
	case r.Offset == c.next && !r.IsLinearizable:
		return FollowsEOF
	case c.start < r.Offset && r.Offset < c.next && c.next <= uint64(len(c.version)):
		return SeeksBack
	}
	return Unrelated
}

// stepsBack reports whether a read ends exactly where the reader's part of the version begins.
func (c Cursor) stepsBack(r Read) bool {
	if c.isSized() {
		return r.Offset+r.Size == uint64(len(c.version))
	}
	return c.readsBackward && r.Offset+r.Size == c.start
}

// startsOver reports whether a reader that has come from the end turns around. If it has already
// read the first block, it repeats that very read.
func (c Cursor) startsOver(r Read) bool {
	return c.readsBackward && r.Offset == 0 && (c.start > 0 || r.Size == c.next)
}

// Serve returns the result of a read, and the cursor after it.
func (c Cursor) Serve(r Read, latest []byte) (data []byte, after Cursor) {
	version := latest
	switch c.RelationOf(r) {
	case Continues, SeeksBack:
		isExhausted := r.Offset+r.Size > uint64(len(c.version))
		if !isExhausted || !bytes.HasPrefix(latest, c.version) {
			version = c.version
		}
	case UsesSize:
		servesAsWell := r.Offset == 0 && len(latest) == len(c.version)
		hasOnlyGrown := r.Offset+r.Size > uint64(len(c.version)) && bytes.HasPrefix(latest, c.version)
		if !servesAsWell && !hasOnlyGrown {
			version = c.version
		}
	case FollowsEOF:
		// The tail of another value must not be added to what the reader has. But if that value
		// then grows, it is a log that was started anew, and tail -f must not stay silent forever.
		if c.lastSeen.length < c.next || !c.lastSeen.isExtendedBy(latest) {
			return nil, atEOF(c.next, latest)
		}
	}

	length := uint64(len(version))
	switch {
	case r.Offset < length:
		end := min(r.Offset+r.Size, length)
		return version[r.Offset:end], Cursor{version: version, start: r.Offset, next: end, readsBackward: !r.IsPage && c.stepsBack(r)}
	case r.Offset == length && c.RelationOf(r) == Continues && !r.IsPage:
		return nil, atEOF(length, version)
	}
	return nil, Cursor{}
}

// WithoutVersion returns a cursor that keeps no value in memory. That is only possible once the
// version has been read to its end.
func (c Cursor) WithoutVersion() (smaller Cursor, ok bool) {
	if c.next != uint64(len(c.version)) {
		return Cursor{}, false
	}
	return atEOF(c.next, c.version), true
}

func atEOF(offset uint64, lastSeen []byte) Cursor {
	return Cursor{next: offset, isAtEOF: true, lastSeen: FingerprintOf(lastSeen)}
}

// Fingerprint identifies a value without keeping it.
type Fingerprint struct {
	length   uint64
	checksum uint32
}

// FingerprintOf returns a value's fingerprint.
func FingerprintOf(value []byte) Fingerprint {
	return Fingerprint{uint64(len(value)), crc32.ChecksumIEEE(value)}
}

// FingerprintOfLength returns the fingerprint of a value of which only the length is known. No other
// value starts with it, unless it is empty.
func FingerprintOfLength(length uint64) Fingerprint { return Fingerprint{length: length} }

// isExtendedBy reports whether a value is longer than the fingerprint's, and starts with it.
func (f Fingerprint) isExtendedBy(value []byte) bool {
	return uint64(len(value)) > f.length && f.IsStartOf(value)
}

// Length returns the length of the fingerprint's value.
func (f Fingerprint) Length() uint64 { return f.length }

// IsStartOf reports whether a value starts with the fingerprint's.
func (f Fingerprint) IsStartOf(value []byte) bool {
	return uint64(len(value)) >= f.length && FingerprintOf(value[:f.length]) == f
}
