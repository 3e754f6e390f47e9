package process

import "golang.org/x/sys/unix"

// A ReadCall is the way in which a thread reads a file. A FUSE request does not show that.
type ReadCall uint8

const (
	UnknownRead     ReadCall = iota // another call, or the thread cannot be inspected
	ReadAtPosition                  // read(2) or readv(2)
	ReadAtOffset                    // pread(2) or one of its variants
	ReadThroughRing                 // io_uring(7)
)

// ReadCallOf inspects the thread that has sent a READ. The goroutine that reads the FUSE device must
// not call it (see the package comment).
func ReadCallOf(tid uint32) ReadCall {
	if IsRingWorker(tid) {
		return ReadThroughRing
	}
	switch nr, _, _ := parseSystemCall(readCallerSyscall(tid)); nr {
	case unix.SYS_READ, unix.SYS_READV:
		return ReadAtPosition
	case unix.SYS_PREAD64, unix.SYS_PREADV, unix.SYS_PREADV2:
		return ReadAtOffset
	case unix.SYS_IO_URING_ENTER:
		return ReadThroughRing
	}
	return UnknownRead
}
