package fusemount

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

// maxDeadMounts is how many dead mounts, left behind by killed daemons, may be stacked at one mount
// point.
const maxDeadMounts = 16

// clearMountPoint unmounts a curtain or any dead mounts of the same subtype from the mount point, and
// fails if a live one is there. It returns the mount point with symbolic links resolved.
func clearMountPoint(o Options) (string, error) {
	for range maxDeadMounts {
		p, err := mountinfo.Find(o.MountPoint)
		if err != nil {
			return "", fmt.Errorf("mount %s: %w", o.MountPoint, err)
		}
		if p.Mount.Type == mountinfo.CurtainType {
			// Do nothing else before the mount, because programs can see what the curtain has hidden.
			if err := unmountLazily(p.Path, ""); err != nil {
				return "", fmt.Errorf("mount %s: %w; try umount -l %s", o.MountPoint, err, p.Path)
			}
			return p.Path, nil
		}
		if p.Mount.Type != "fuse."+o.Subtype {
			return p.Path, nil
		}
		if !p.IsMountPoint() {
			return "", fmt.Errorf("mount %s: it lies inside the %s mount %s; choose a directory outside", o.MountPoint,
				o.Subtype, p.Mount.Point)
		}

		switch {
		case isDead(p.Path):
			o.Logger.Warn("unmounting the mount of a dead daemon", "mountpoint", p.Path)
			watches := findWatches(unix.Minor(p.Mount.Dev))
			if err := unmountLazily(p.Path, ""); err != nil {
				return "", fmt.Errorf("mount %s: cannot unmount the dead %s mount there: %w; try umount -l %s",
					o.MountPoint, o.Subtype, err, p.Path)
			}
			watches.End()
		default:
			return "", fmt.Errorf("mount %s: a running %s is mounted there; stop its daemon or choose another directory: %w",
				o.MountPoint, o.Subtype, unix.EBUSY)
		}
	}
	return "", fmt.Errorf("mount %s: too many dead mounts there", o.MountPoint)
}

// probeTimeout is how long isDead waits for the mount's daemon to reply.
const probeTimeout = 2 * time.Second

// isDead reports whether a mount's FUSE connection has ended, by calling statx on its root. A
// daemon that does not reply in time counts as alive.
func isDead(path string) bool {
	answer := make(chan error, 1)
	go func() {
		var st unix.Statx_t
		answer <- unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, &st)
	}()
	select {
	case err := <-answer:
		return errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED)
	case <-time.After(probeTimeout):
		return false
	}
}
