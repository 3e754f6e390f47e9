package conn

import (
	"bytes"
	"encoding/binary"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// The opcodes that the loop itself looks at. Like all constants here they are from the kernel's
// include/uapi/linux/fuse.h.
const (
	opLookup      = 1
	opForget      = 2
	opGetattr     = 3
	opReadlink    = 5
	opMknod       = 8
	opUnlink      = 10
	opOpen        = 14
	opRead        = 15
	opWrite       = 16
	opStatfs      = 17
	opRelease     = 18
	opFsync       = 20
	opGetxattr    = 22
	opListxattr   = 23
	opFlush       = 25
	opInit        = 26
	opOpendir     = 27
	opReaddir     = 28
	opReleasedir  = 29
	opSetlk       = 32
	opSetlkw      = 33
	opCreate      = 35
	opInterrupt   = 36
	opDestroy     = 38
	opIoctl       = 39
	opPoll        = 40
	opNotifyReply = 41
	opBatchForget = 42
	opReaddirplus = 44
	opTmpfile     = 51

	opcodes = 64 // larger than any opcode of the kernel
)

// Notification codes. They are in the error field of a message whose unique is 0.
const (
	codePoll       = 1
	codeInvalInode = 2
	codeInvalEntry = 3
	codeStore      = 4
	codeRetrieve   = 5
)

// ExpireOnly is a flag of InvalEntry. The entry then stays in the kernel's cache, and so do inotify
// watches on it, but the next use of the name looks it up again.
const ExpireOnly = fuse.EXPIRE_ONLY

// PollScheduleNotify is a flag of a POLL request: a program waits, so NotifyPoll must follow.
const PollScheduleNotify = 1

const (
	inHeaderSize  = int(unsafe.Sizeof(fuse.InHeader{}))
	outHeaderSize = int(unsafe.Sizeof(fuse.OutHeader{}))
	interruptSize = int(unsafe.Sizeof(fuse.InterruptIn{}))
	maxOutStruct  = 288 // size of the largest fixed part of a reply: go-fuse's outputDataSize
)

// native is the byte order of the device.
var native = binary.NativeEndian

// header returns the header of a request, which must have at least inHeaderSize bytes.
func header(request []byte) *fuse.InHeader { return castTo[fuse.InHeader](request) }

// castTo returns a buffer as one of the protocol's structures, without a copy. The buffer must be
// at least as large.
func castTo[T any](b []byte) *T {
	return (*T)(unsafe.Pointer(unsafe.SliceData(b)))
}

// sizeOf returns the size of a type in bytes.
func sizeOf[T any]() int {
	var t T
	return int(unsafe.Sizeof(t))
}

// cutString returns the text before the first NUL, and false if there is no NUL.
func cutString(b []byte) (string, bool) {
	end := bytes.IndexByte(b, 0)
	if end < 0 {
		return "", false
	}
	return string(b[:end]), true
}

// payloadSize returns the size of the buffer that a request offers for data in the reply, as READ
// and its like do. It is 0 for the others.
func payloadSize(opcode uint32, request []byte) int {
	offset := 0
	switch opcode {
	case opReadlink:
		return 4096 // PATH_MAX
	case opRead, opReaddir, opReaddirplus:
		offset = inHeaderSize + 16 // fh, offset
	case opGetxattr, opListxattr:
		offset = inHeaderSize
	case opIoctl:
		offset = inHeaderSize + 28 // fh, flags, cmd, arg, in_size
	default:
		return 0
	}
	if len(request) < offset+4 {
		return 0
	}
	return int(native.Uint32(request[offset:]))
}

// putOutHeader writes the header of a reply, with status 0 or a negative errno, or of a
// notification, with its code and unique 0.
func putOutHeader(b []byte, length int, status int32, unique uint64) {
	native.PutUint32(b[0:], uint32(length))
	native.PutUint32(b[4:], uint32(status))
	native.PutUint64(b[8:], unique)
}

// errorReply writes the reply of a failed request, which consists of the header alone. errno is
// positive; 0 is success.
func errorReply(b []byte, errno fuse.Status, unique uint64) []byte {
	putOutHeader(b, outHeaderSize, int32(-errno), unique)
	return b[:outHeaderSize]
}
