package conn

import (
	"bytes"
	"encoding/binary"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// Opcodes that the loop needs to recognize. The protocol constants in this file come from the
// kernel's include/uapi/linux/fuse.h.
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

// Notification codes. A notification is a message with request ID 0 and one of these codes in its
// error field.
const (
	codePoll       = 1
	codeInvalInode = 2
	codeInvalEntry = 3
	codeStore      = 4
	codeRetrieve   = 5
)

// ExpireOnly is a flag for InvalEntry. It keeps the entry in the kernel's cache, which preserves
// inotify watches on it, but forces a new lookup the next time the name is used.
const ExpireOnly = fuse.EXPIRE_ONLY

// PollScheduleNotify is set in a POLL request when a program is waiting and needs a NotifyPoll call
// when the events change.
const PollScheduleNotify = 1

const (
	inHeaderSize  = int(unsafe.Sizeof(fuse.InHeader{}))
	outHeaderSize = int(unsafe.Sizeof(fuse.OutHeader{}))
	interruptSize = int(unsafe.Sizeof(fuse.InterruptIn{}))
	maxOutStruct  = 288 // size of the largest fixed part of a reply: go-fuse's outputDataSize
)

// native is the byte order of the FUSE protocol.
var native = binary.NativeEndian

// header returns the header of a request, which must have at least inHeaderSize bytes.
func header(request []byte) *fuse.InHeader { return castTo[fuse.InHeader](request) }

// castTo reinterprets a buffer as a FUSE protocol struct without copying it. The buffer must be at
// least as large as T.
func castTo[T any](b []byte) *T {
	return (*T)(unsafe.Pointer(unsafe.SliceData(b)))
}

// sizeOf returns the size of a type in bytes.
func sizeOf[T any]() int {
	var t T
	return int(unsafe.Sizeof(t))
}

// cutString returns the text before the first NUL. It returns false if there is no NUL.
func cutString(b []byte) (string, bool) {
	end := bytes.IndexByte(b, 0)
	if end < 0 {
		return "", false
	}
	return string(b[:end]), true
}

// payloadSize returns the maximum amount of variable-length data that the reply to a request, such
// as a READ, may carry. It returns 0 if the reply has a fixed size.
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

// putOutHeader writes the header of a message to the kernel. For a reply, status is 0 or a negative
// errno. For a notification, status is the notification code and unique is 0.
func putOutHeader(b []byte, length int, status int32, unique uint64) {
	native.PutUint32(b[0:], uint32(length))
	native.PutUint32(b[4:], uint32(status))
	native.PutUint64(b[8:], unique)
}

// errorReply builds a header-only reply in b. errno is positive, or 0 for success.
func errorReply(b []byte, errno fuse.Status, unique uint64) []byte {
	putOutHeader(b, outHeaderSize, int32(-errno), unique)
	return b[:outHeaderSize]
}
