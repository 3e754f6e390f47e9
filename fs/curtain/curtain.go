// Package curtain hides whatever is mounted on a mount point while the daemon starts. Scripts wait for
// the daemon with `until mountpoint -q /locks`, which takes any mount for the daemon's, unless stat(2)
// fails on it. So a curtain is a FUSE mount without a daemon, on which every call fails with ENOTCONN.
//
// The real mount goes on top of it, because removing it first would show the hidden mount for a
// moment. It must be removed together with the real one, because mkdir -p and container runtimes fail
// on it too.
//
// The Go API of this package has no compatibility promise.
package curtain

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

const fileSystemType = "fuse.not-ready"

// Mount mounts a curtain if it can. The source appears in the list of mounts.
func Mount(source, path string) {
	device, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(device)
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0,allow_other", device)
	_ = unix.Mount(source, path, fileSystemType, unix.MS_RDONLY|unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, options)
}

// IsAt reports whether the topmost mount at a path is a curtain.
func IsAt(path string) bool {
	place, err := mountinfo.Find(path)
	return err == nil && place.Mount.Type == fileSystemType
}

// Remove unmounts the topmost mount at a path, if that is a curtain.
func Remove(path string) {
	if IsAt(path) {
		_ = unix.Unmount(path, unix.MNT_DETACH) // otherwise the next daemon uses it
	}
}
