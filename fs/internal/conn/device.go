package conn

import (
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// device is the open descriptor of /dev/fuse: the kernel's end of it holds the requests of one
// mount.
type device struct {
	fd int
	// users is 1 while the device is open, plus 1 for each notification that is being written. The
	// descriptor is closed at 0.
	users atomic.Int64
}

func newDevice(fd int) *device {
	d := &device{fd: fd}
	d.users.Store(1)
	return d
}

// notify writes a notification, which may block. It may be called at any time: after close it
// returns ENODEV, and never writes into another file that has got the number of the descriptor.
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

// reply writes the reply to a request. It must not be called after Serve has ended. Unlike a
// notification it never sleeps, so a raw system call is enough. Such a call does not tell Go's
// scheduler, which saves 0.1 µs.
func (d *device) reply(message []byte) error {
	_, _, errno := unix.RawSyscall(unix.SYS_WRITE, uintptr(d.fd), uintptr(unsafe.Pointer(unsafe.SliceData(message))),
		uintptr(len(message)))
	if errno != 0 {
		return errno
	}
	return nil
}

// acquire keeps the descriptor open until release. It returns false if the device is closed.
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

// close closes the device as soon as no notification is being written. This ends the connection:
// files that clients have open answer ECONNABORTED or ENOTCONN. It must be called once, when no
// goroutine reads or replies.
func (d *device) close() { d.release() }
