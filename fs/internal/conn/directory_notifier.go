package conn

import (
	"fmt"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/thread"
)

// directoryNotifier writes the notifications that wait in the kernel for the lock of a directory.
// It does so from a thread of its own, through a device descriptor of its own.
//
// This is for the case that the daemon is killed while such a notification waits. The device from
// which requests were read is then closed all the same. This ends the requests, so the kernel
// releases the lock of the directory, and the notification ends (fuse_dev_release). That is enough
// if the clients are killed too, as with a container. Clients that live on and queue up for the
// directory need the abort guard of package fusemount.
type directoryNotifier struct {
	mu     sync.Mutex
	thread *thread.Thread // nil once closed
	fd     int            // belongs to the thread
}

// ioctlClone is FUSE_DEV_IOC_CLONE: it connects a newly opened device to the connection of another
// one.
const ioctlClone = 0x8004e500

func newDirectoryNotifier(device int) (*directoryNotifier, error) {
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("/dev/fuse: %w", err)
	}
	defer unix.Close(fd) // the thread keeps its own copy
	original := uint32(device)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), ioctlClone, uintptr(unsafe.Pointer(&original))); errno != 0 {
		return nil, fmt.Errorf("a second device of the connection: %w", errno)
	}
	t, err := thread.New(fd)
	if err != nil {
		return nil, err
	}
	return &directoryNotifier{thread: t, fd: fd}, nil
}

// notify writes a notification, which may block. After close it returns ENODEV.
func (d *directoryNotifier) notify(message []byte) (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.thread == nil {
		return unix.ENODEV
	}
	d.thread.Do(func() {
		for err = unix.EINTR; err == unix.EINTR; {
			_, err = unix.Write(d.fd, message)
		}
	})
	return err
}

// close closes the device descriptor. The connection does not end while that is open. close waits
// for a notification that is being written.
func (d *directoryNotifier) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.thread != nil {
		d.thread.Do(func() { _ = unix.Close(d.fd) })
		d.thread.Close()
		d.thread = nil
	}
}
