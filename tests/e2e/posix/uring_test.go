package posix

import (
	"runtime"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ring is a minimal io_uring(7) that runs one operation at a time. It is worth testing because its
// reads take a different path through the kernel than read(2).
type ring struct {
	fd     int
	params ringParams
	queues []byte
	entry  *ringEntry
}

// ringParams is struct io_uring_params, which gives the offsets of the queues' fields.
type ringParams struct {
	_          [10]uint32
	submission struct{ head, tail, mask, entries, flags, dropped, array, _, _, _ uint32 }
	completion struct{ head, tail, mask, entries, overflow, cqes, flags, _, _, _ uint32 }
}

// ringEntry is struct io_uring_sqe.
type ringEntry struct {
	opcode, flags uint8
	ioprio        uint16
	fd            int32
	off           int64
	addr          uintptr
	len           uint32
	_             [9]uint32
}

func newRing() (*ring, error) {
	const offEntries = 0x10000000
	r := &ring{}
	fd, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, 1, uintptr(unsafe.Pointer(&r.params)), 0)
	if errno != 0 {
		return nil, errno
	}
	r.fd = int(fd)

	var err error
	if r.queues, err = unix.Mmap(r.fd, 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED); err != nil {
		return nil, err
	}
	entries, err := unix.Mmap(r.fd, offEntries, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, err
	}
	r.entry = (*ringEntry)(unsafe.Pointer(&entries[0]))
	return r, nil
}

func (r *ring) at(offset uint32) *uint32 { return (*uint32)(unsafe.Pointer(&r.queues[offset])) }

// pread performs pread(2) through the ring.
func (r *ring) pread(fd int, buf []byte, off int64) (int, error) {
	const opRead = 22
	var pinned runtime.Pinner
	start := unsafe.SliceData(buf) // buf may be empty
	pinned.Pin(start)
	defer pinned.Unpin()
	return r.submit(ringEntry{opcode: opRead, fd: int32(fd), off: off, addr: uintptr(unsafe.Pointer(start)), len: uint32(len(buf))})
}

// rename performs rename(2) through the ring.
func (r *ring) rename(from, to string) error {
	const opRenameAt = 35
	var pinned runtime.Pinner
	defer pinned.Unpin()
	address := func(path string) uintptr {
		start := unsafe.SliceData(append([]byte(path), 0))
		pinned.Pin(start)
		return uintptr(unsafe.Pointer(start))
	}
	cwd := int32(unix.AT_FDCWD)
	_, err := r.submit(ringEntry{opcode: opRenameAt, fd: cwd, addr: address(from), len: uint32(cwd), off: int64(address(to))})
	return err
}

// submit runs an operation and waits for its result.
func (r *ring) submit(e ringEntry) (int, error) {
	const getEvents, sizeOfCompletion, result = 1, 16, 8
	*r.entry = e
	atomic.AddUint32(r.at(r.params.submission.tail), 1)

	head := r.at(r.params.completion.head)
	for toSubmit := uintptr(1); atomic.LoadUint32(r.at(r.params.completion.tail)) == *head; {
		n, _, errno := unix.Syscall6(unix.SYS_IO_URING_ENTER, uintptr(r.fd), toSubmit, 1, getEvents, 0, 0)
		switch errno {
		case 0:
			toSubmit -= n
		case unix.EINTR:
		default:
			return 0, errno
		}
	}

	n := int32(*r.at(r.params.completion.cqes + *head&*r.at(r.params.completion.mask)*sizeOfCompletion + result))
	atomic.AddUint32(head, 1)
	if n < 0 {
		return 0, unix.Errno(-n)
	}
	return int(n), nil
}
