package conn

import (
	"fmt"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/thread"
)

// directoryNotifier writes the notifications that can block on a directory lock in the kernel. It
// uses a dedicated thread and a separate device descriptor, so that the daemon can be killed while
// such a notification is blocked.
//
// The thread has no copy of the descriptor from which requests are read. Killing the daemon
// therefore closes that descriptor, which makes the pending requests fail (fuse_dev_release). The
// kernel then unlocks the directory and the notification returns.
//
// This is enough if the mount's clients are killed too, as in a container. A surviving client could
// take the directory lock first and block again, so that case also needs the aborter in package
// fusemount. If that is killed too, a standby aborts the connection through the thread's copy of the
// abort file.
type directoryNotifier struct {
	mu     sync.Mutex
	thread *thread.Thread // nil once closed
	fd     int            // valid only on thread, which has its own descriptor table
}

// ioctlClone is FUSE_DEV_IOC_CLONE, which attaches a newly opened /dev/fuse descriptor to an
// existing connection.
const ioctlClone = 0x8004e500

func newDirectoryNotifier(device int, abortDescriptors []int) (*directoryNotifier, error) {
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("/dev/fuse: %w", err)
	}
	defer unix.Close(fd) // the thread keeps its own copy
	original := uint32(device)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), ioctlClone, uintptr(unsafe.Pointer(&original))); errno != 0 {
		return nil, fmt.Errorf("clone the FUSE device: %w", errno)
	}
	t, err := thread.New(append(abortDescriptors, fd)...)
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

// close closes the notifier's descriptor, which would otherwise keep the connection alive. It waits
// for any notification that is being written.
func (d *directoryNotifier) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.thread != nil {
		d.thread.Do(func() { _ = unix.Close(d.fd) })
		d.thread.Close()
		d.thread = nil
	}
}
