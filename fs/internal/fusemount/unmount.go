package fusemount

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

// Unmount unmounts lazily: programs keep the files that they have open there, and these must be
// served until the last one is closed. It does nothing if this mount is not at its mount point, or
// if another file system covers it. Bind mounts of this one that cover it are unmounted too, since
// they would be dead afterwards.
func (m *Mount) Unmount() error {
	if m.isUnmounted.Load() {
		return nil
	}
	for range maxDeadMounts {
		p, err := mountinfo.Find(m.point)
		if err != nil || m.id != 0 && p.Mount.Dev != unix.Mkdev(0, m.connection) {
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

// Abort ends the connection by force: all its requests fail with ECONNABORTED, and reads of the
// device with ENODEV. Root can always abort, other users only where fusectl is mounted.
func (m *Mount) Abort() error {
	if m.abortSwitch == nil {
		return fmt.Errorf("abort %s: only root can do this unless fusectl is mounted: %w", m.point, unix.EPERM)
	}
	m.options.Logger.Warn("aborting the mount; calls on files that are still open in it will fail", "mountpoint", m.point)
	// If the switch is closed, the connection has ended already.
	if _, err := m.abortSwitch.WriteString("1"); err != nil && !errors.Is(err, os.ErrClosed) {
		return fmt.Errorf("abort %s: %w", m.point, err)
	}
	return nil
}

// umount -f first aborts the connection, and then ends the mount. forcedUnmountTime bounds the time
// between the two.
const forcedUnmountTime = time.Second

// AwaitUnmount reports whether the mount has ended. If it has not, AwaitUnmount waits a second for
// that. The connection must have ended: a mount that outlives its connection was aborted, not
// unmounted.
func (m *Mount) AwaitUnmount() bool {
	m.isUnmounted.Store(m.awaitUnlisted() || m.isReplaced())
	return m.isUnmounted.Load()
}

// awaitUnlisted reports whether mountinfo ceases to list the mount within forcedUnmountTime.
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
		// The kernel reports any change of this process's mounts since the file was opened or last
		// polled. After an error the loop looks again.
		_, _ = unix.Poll([]unix.PollFd{{Fd: int32(changes), Events: unix.POLLPRI}}, int(left/time.Millisecond)+1)
	}
	return true
}

// isReplaced reports whether the listed mount is another one: the kernel gives the ID and the
// device number of an ended mount to the next one. This mount would be dead. The probe uses the
// mount, so it would make a concurrent umount -f fail.
func (m *Mount) isReplaced() bool {
	point := m.listedPoint()
	if point == "" {
		return true
	}
	p, err := mountinfo.Find(point)
	return err == nil && p.Mount.ID == m.id && !isDead(point)
}

// listedPoint returns the mount point of the mount with the numbers of this one, even if another
// mount covers it. It returns "" if there is none.
func (m *Mount) listedPoint() string {
	mounts, _ := mountinfo.Read() // none after an error
	for _, other := range mounts {
		if other.ID == m.id && other.Dev == unix.Mkdev(0, m.connection) {
			return other.Point
		}
	}
	return ""
}
