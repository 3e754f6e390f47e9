package ioc

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// The sizes of the structs. An ioctl number has 14 bits for the size, so each must be smaller than
// 16 KiB.
const (
	RequestSize = 48
	TokenSize   = 16
	AloneSize   = 8
	LeaseSize   = 40
	TermsSize   = 304
	TextSize    = 8192  // structs with a path or a line
	ValueSize   = 16320 // structs with a piece of a value

	// MaxPiece is the maximum number of bytes of a value that one call can transfer.
	MaxPiece = ValueSize - valueHead
	// MaxSequencer and MaxPath are the maximum lengths of a sequencer and a path, in bytes.
	// Anything longer fails with ENAMETOOLONG.
	MaxSequencer = TextSize - checkHead
	MaxPath      = TextSize - infoHead
	// MaxEntriesText is the maximum number of bytes of text that one CmdEntries call returns.
	MaxEntriesText = ValueSize - entriesHead

	valueHead   = 32
	checkHead   = 16
	noticeHead  = 48
	infoHead    = 64
	entriesHead = 8
	termsHead   = 48
)

// The ioctl commands. Their numbers are part of the interface and never change meaning.
const (
	CmdRequest   uint32 = readWrite | RequestSize<<16 | 'L'<<8 | 1
	CmdConvert   uint32 = readWrite | RequestSize<<16 | 'L'<<8 | 2
	CmdToken     uint32 = readWrite | TokenSize<<16 | 'L'<<8 | 3
	CmdSequencer uint32 = readWrite | TextSize<<16 | 'L'<<8 | 4
	CmdNotice    uint32 = readWrite | TextSize<<16 | 'L'<<8 | 5
	CmdValueGet  uint32 = readWrite | ValueSize<<16 | 'L'<<8 | 6
	CmdValueSet  uint32 = readWrite | ValueSize<<16 | 'L'<<8 | 7
	CmdInfo      uint32 = readWrite | TextSize<<16 | 'L'<<8 | 8
	CmdCheck     uint32 = readWrite | TextSize<<16 | 'L'<<8 | 9
	CmdAlone     uint32 = readWrite | AloneSize<<16 | 'L'<<8 | 10
	CmdCancel    uint32 = readWrite | TokenSize<<16 | 'L'<<8 | 11
	CmdInvalid   uint32 = readWrite | TokenSize<<16 | 'L'<<8 | 12
	CmdRelease   uint32 = readWrite | TokenSize<<16 | 'L'<<8 | 17

	CmdEndPersistence uint32 = readWrite | TokenSize<<16 | 'L'<<8 | 13
	CmdUpdate         uint32 = readWrite | ValueSize<<16 | 'L'<<8 | 14
	CmdLease          uint32 = readWrite | LeaseSize<<16 | 'L'<<8 | 15
	CmdEntries        uint32 = readWrite | ValueSize<<16 | 'L'<<8 | 16
	CmdTerms          uint32 = readWrite | TermsSize<<16 | 'L'<<8 | 18

	readWrite uint32 = 3 << 30
)

// Size returns the size of a command's struct in bytes, or 0 for an unknown command.
func Size(cmd uint32) int {
	switch cmd {
	case CmdRelease, CmdRequest, CmdConvert, CmdToken, CmdSequencer, CmdNotice, CmdValueGet, CmdValueSet, CmdInfo, CmdCheck, CmdAlone, CmdCancel, CmdInvalid,
		CmdEndPersistence, CmdUpdate, CmdLease, CmdEntries, CmdTerms:
		return int(cmd >> 16 & 0x3fff)
	}
	return 0
}

// ErrMalformed is wrapped by every decoding error. The daemon replies to a malformed request with
// EINVAL.
var ErrMalformed = errors.New("malformed ioctl payload")

func malformed(what string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrMalformed, fmt.Sprintf(what, args...))
}

var order = binary.NativeEndian

// expect returns an error unless the payload has exactly the given size.
func expect(b []byte, size int, name string) error {
	if len(b) != size {
		return malformed("%s has %d bytes, want %d", name, len(b), size)
	}
	return nil
}

// text returns the n bytes of text that follow a struct's header, and ignores the rest of b. head
// is the size of the header in bytes, and name identifies the text in error messages.
func text(b []byte, head int, n uint32, name string) (string, error) {
	if uint64(n) > uint64(len(b)-head) {
		return "", malformed("%s text of %d bytes, at most %d", name, n, len(b)-head)
	}
	return string(b[head : head+int(n)]), nil
}

// putText writes s after a struct's header, whose size in bytes is head. It truncates s if
// necessary, zeroes the rest of b, and returns the number of bytes written.
func putText(b []byte, head int, s string) uint32 {
	n := copy(b[head:], s)
	clear(b[head+n:])
	return uint32(n)
}
