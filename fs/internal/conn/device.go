package conn

import (
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// device is the /dev/fuse descriptor through which one mount's requests and replies pass.
type device struct {
	fd int
	// users is a reference count: 1 until close is called, plus 1 for each notification being
	// written. The descriptor is closed when it reaches 0.
	users atomic.Int64
}

func newDevice(fd int) *device {
	d := &device{fd: fd}
	d.users.Store(1)
	return d
}

// notify writes a notification, which may block. It is safe to call at any time: once the device is
// closed it returns ENODEV, so it never writes to a file that has reused the descriptor number.
func (d *device) notify(message []byte) error {
	if !d.acquire() {
		return unix.ENODEV
	}
	defer d.release()
	for {
		_, err := unix.Write(d.fd, message)
		if err != unix.EINTR {
			return err
		}
	}
}

// reply writes the reply to a request. It must not be called after Serve has returned. Unlike a
// notification, a reply never blocks, so a raw system call is safe. Bypassing Go's scheduler saves
// 0.1 µs.
func (d *device) reply(message []byte) error {
	_, _, errno := unix.RawSyscall(unix.SYS_WRITE, uintptr(d.fd), uintptr(unsafe.Pointer(unsafe.SliceData(message))),
		uintptr(len(message)))
	if errno != 0 {
		return errno
	}
	return nil
}

// acquire keeps the descriptor open until release is called. It returns false if the device is
// closed.
func (d *device) acquire() bool {
	for {
		n := d.users.Load()
		if n == 0 {
			return false
		}
		if d.users.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

func (d *device) release() {
	if d.users.Add(-1) == 0 {
		_ = unix.Close(d.fd)
	}
}

// close closes the device as soon as no notification is being written. That terminates the
// connection, and operations on open files then fail with ECONNABORTED or ENOTCONN. close must be
// called exactly once, after all goroutines have stopped reading and replying.
func (d *device) close() { d.release() }
