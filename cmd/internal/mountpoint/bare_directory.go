package mountpoint

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

// A bareDirectory is an open mount point, without the lockfs mounts that may cover it.
type bareDirectory struct {
	root      *os.Root
	file      *os.File // the same directory, for ioctls
	place     mountinfo.Place
	isCovered bool
}

// openBare opens the directory that a path leads to once all lockfs mounts on it are gone. It sends
// no request to such a mount, whose daemon may be dead, hung or this very process.
func openBare(path string) (*bareDirectory, error) {
	place, err := mountinfo.Find(path)
	if err != nil {
		return nil, err
	}

	d := &bareDirectory{place: place, isCovered: place.Mount.Type == mountinfo.LockfsType}
	if d.isCovered {
		d.root, err = openUnderneath(place)
	} else {
		d.root, err = os.OpenRoot(place.Path)
	}
	if err != nil {
		return nil, err
	}

	d.file, err = d.root.Open(".")
	if err != nil {
		_ = d.root.Close()
		return nil, err
	}
	return d, nil
}

// openUnderneath opens the directory under a lockfs mount, through a private copy of the parent's
// mount that has no other mounts on it.
func openUnderneath(place mountinfo.Place) (*os.Root, error) {
	mounts, err := mountinfo.Read()
	if err != nil {
		return nil, err
	}
	// The copy would lack this mount too, and so lead to the wrong directory.
	hasOtherMount := slices.ContainsFunc(mounts, func(m mountinfo.Mount) bool {
		return m.Point == place.Path && m.Type != mountinfo.LockfsType
	})
	if hasOtherMount || !place.IsMountPoint() {
		return nil, ErrCovered
	}

	parent, err := unix.OpenTree(unix.AT_FDCWD, filepath.Dir(place.Path), unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCovered, err)
	}
	defer unix.Close(parent)
	return os.OpenRoot(fmt.Sprintf("/proc/self/fd/%d/%s", parent, filepath.Base(place.Path)))
}

func (d *bareDirectory) close() {
	_ = d.file.Close()
	_ = d.root.Close()
}

// setSealed forbids or allows new files in the directory, in the best way that this process has.
func (d *bareDirectory) setSealed(isSealed bool) error {
	if os.Geteuid() == 0 {
		return d.setImmutable(isSealed)
	}
	info, err := d.file.Stat()
	if err != nil {
		return err
	}
	if isSealed {
		return d.file.Chmod(info.Mode() &^ 0o222)
	}
	return d.file.Chmod(info.Mode() | 0o200)
}

// immutableFlag is FS_IMMUTABLE_FL of linux/fs.h.
const immutableFlag = 0x10

func (d *bareDirectory) setImmutable(isImmutable bool) error {
	fd := int(d.file.Fd())
	old, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS)
	if err != nil {
		return err
	}
	flags := old &^ immutableFlag
	if isImmutable {
		flags |= immutableFlag
	}
	if flags == old {
		return nil
	}
	if err := unix.IoctlSetPointerInt(fd, unix.FS_IOC_SETFLAGS, int(flags)); err != nil {
		return err
	}
	return d.file.Sync() // the flag matters most at the boot after a power failure
}

func (d *bareDirectory) isReadOnly() bool {
	var st unix.Statfs_t
	return unix.Fstatfs(int(d.file.Fd()), &st) == nil && st.Flags&unix.ST_RDONLY != 0
}

// isPlaceholder reports whether a directory that is empty and read-only comes from mountPlaceholder.
func (d *bareDirectory) isPlaceholder() bool {
	return d.place.IsMountPoint() && d.place.Mount.Type == "tmpfs"
}

const (
	// placeholderSource differs from the source in /etc/fstab, or mount -a would take the placeholder
	// for the lockfs mount.
	placeholderSource = "lockfs-is-not-mounted"
	placeholderFlags  = unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
)

// mountPlaceholder mounts an empty read-only tmpfs.
func mountPlaceholder(path string) error {
	return unix.Mount(placeholderSource, path, "tmpfs", placeholderFlags, "mode=755,size=4k")
}
