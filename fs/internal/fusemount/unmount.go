package fusemount

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

// Unmount detaches the mount lazily: open files stay usable, and must be served until the last one
// is closed. It does nothing if the mount is no longer at its mount point, or is covered by another
// file system. Bind mounts of this mount that are stacked on top of it are unmounted too, since
// they would be left dead.
func (m *Mount) Unmount() error {
	if m.isUnmounted.Load() {
		return nil
	}
	for range maxDeadMounts {
		p, err := mountinfo.Find(m.point)
		if err != nil {
			return nil
		}
		isOtherFileSystem := m.id != 0 && p.Mount.Dev != unix.Mkdev(0, m.connection)
		if isOtherFileSystem {
			return nil
		}
		if err := unmountLazily(m.point, m.helper); err != nil {
			return fmt.Errorf("unmount %s: %w", m.point, err)
		}
		if m.id == 0 || p.Mount.ID == m.id {
			break
		}
	}
	return nil
}

// Abort forcibly terminates the connection. All pending requests fail with ECONNABORTED, and reads
// from the device fail with ENODEV. Root can always abort; other users can do so only if fusectl is
// mounted.
func (m *Mount) Abort() error {
	if m.abortSwitch == nil {
		return fmt.Errorf("abort %s: only root can do this unless fusectl is mounted: %w", m.point, unix.EPERM)
	}
	m.options.Logger.Warn("aborting the mount; calls on files that are still open in it will fail", "mountpoint", m.point)
	// If the switch has been closed, the connection has already ended.
	if _, err := m.abortSwitch.WriteString("1"); err != nil && !errors.Is(err, os.ErrClosed) {
		return fmt.Errorf("abort %s: %w", m.point, err)
	}
	return nil
}

// AbortDescriptors returns the descriptor of the connection's abort file, or none if this process may
// not abort. It is valid until StopAborter.
func (m *Mount) AbortDescriptors() []int {
	if m.abortSwitch == nil {
		return nil
	}
	return []int{int(m.abortSwitch.Fd())}
}

// forcedUnmountTime is how long the daemon waits for a mount to disappear after its connection has
// ended. The wait is needed because umount -f first aborts the connection and then removes the
// mount. If the mount is still there afterwards, it counts as aborted rather than unmounted.
const forcedUnmountTime = time.Second

// AwaitUnmount waits up to forcedUnmountTime for the mount to disappear, and reports whether it
// did. Call it after the connection has ended, to tell an unmount from an abort: after an abort,
// the mount remains.
func (m *Mount) AwaitUnmount() bool {
	m.isUnmounted.Store(m.awaitUnlisted() || m.isReplaced())
	return m.isUnmounted.Load()
}

// awaitUnlisted reports whether the mount disappears from mountinfo within forcedUnmountTime.
func (m *Mount) awaitUnlisted() bool {
	changes, err := unix.Open("/proc/self/mountinfo", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(changes)
	for end := time.Now().Add(forcedUnmountTime); m.listedPoint() != ""; {
		left := time.Until(end)
		if left <= 0 {
			return false
		}
		// The poll returns if this process's mounts have changed since the file was opened or last
		// polled. An error just causes another check.
		_, _ = unix.Poll([]unix.PollFd{{Fd: int32(changes), Events: unix.POLLPRI}}, int(left/time.Millisecond)+1)
	}
	return true
}

// isReplaced reports whether the kernel has reused our mount ID and device number for a different
// mount. It checks by accessing the mount point. Our own connection has ended, so any response must
// come from a different mount.
//
// Accessing the mount point would make a concurrent umount -f fail. Call awaitUnlisted first, which
// waits for such an unmount to finish.
func (m *Mount) isReplaced() bool {
	point := m.listedPoint()
	if point == "" {
		return true
	}
	p, err := mountinfo.Find(point)
	return err == nil && p.Mount.ID == m.id && !isDead(point)
}

// listedPoint returns the mount point that mountinfo lists for this mount's ID and device number,
// even if another mount covers it. It returns "" if there is no such entry.
func (m *Mount) listedPoint() string {
	mounts, _ := mountinfo.Read() // treat an error as an empty list
	for _, other := range mounts {
		if other.ID == m.id && other.Dev == unix.Mkdev(0, m.connection) {
			return other.Point
		}
	}
	return ""
}
