package mountpoint

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

// A curtain hides a placeholder while the daemon starts. Scripts wait for the daemon with
// `until mountpoint -q /locks`, which takes any mount for the daemon's, unless stat(2) fails on it.
// So the curtain is a FUSE mount without a daemon, on which every call fails with ENOTCONN.
//
// It does not stay after the daemon, because mkdir -p and container runtimes fail on it too. Package
// fusemount removes it just before it mounts. The placeholder shows in between, but a curtain that
// stayed under the real mount would be left behind by every crash and every umount(8).

// mountCurtain mounts a curtain if it can. Without one, the mount point is still protected.
func mountCurtain(path string) {
	device, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(device)
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0,allow_other", device)
	_ = unix.Mount(placeholderSource, path, mountinfo.CurtainType, placeholderFlags, options)
}

func hasCurtain(path string) bool {
	place, err := mountinfo.Find(path)
	return err == nil && place.Mount.Type == mountinfo.CurtainType
}

// EndStart undoes what [ProtectWhileStarting] does beyond [Protect]. Call it if the daemon gives up
// before it has mounted.
func EndStart(path string) {
	if hasCurtain(path) {
		_ = unix.Unmount(path, unix.MNT_DETACH) // otherwise the next daemon removes it
	}
}
