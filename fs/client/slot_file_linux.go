package client

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/lockfile"
)

// openSlot opens one of a semaphore's lock files without locking it. If the file is missing, it is
// created so that everyone who may write the directory can use the slot.
func openSlot(ctx context.Context, path string) (int, error) {
	return openUnlessCanceled(ctx, func() (int, error) { return openOrMakeSlot(path) })
}

func openOrMakeSlot(path string) (int, error) {
	for {
		fd, err := lockfile.OpenExisting(path, unix.O_NONBLOCK)
		if !errors.Is(err, unix.ENOENT) {
			return fd, err
		}
		if err := lockfile.CheckCreation(path); err != nil {
			return -1, err
		}
		if err := makeSlot(path); err != nil && !errors.Is(err, unix.EEXIST) {
			return -1, pathError("create", path, err, nil)
		}
	}
}

// makeSlot creates a slot's file. Like an alias with the create option, it applies the umask only to
// those who may not write the directory, and gives root's file to the directory's owner, who could
// otherwise never take that slot.
func makeSlot(path string) error {
	var dir unix.Stat_t
	if err := unix.Stat(filepath.Dir(path), &dir); err != nil {
		return err
	}
	perm := dir.Mode & 0o666
	writeBits := perm & 0o222
	if err := makeFile(path, slotMode{perm: perm, unmasked: perm & (writeBits | writeBits<<1)}); err != nil {
		return err
	}
	belongsToRoot := dir.Uid == 0 && dir.Gid == 0
	if os.Geteuid() == 0 && !belongsToRoot && dir.Mode&unix.S_ISVTX == 0 {
		_ = unix.Lchown(path, int(dir.Uid), int(dir.Gid)) // if that is refused, root can still use the slot
	}
	return nil
}

// A slotMode says which permissions a new file gets.
type slotMode struct {
	perm     uint32
	unmasked uint32 // the part of perm to which the umask does not apply
}

// makeFile creates a file. Changing the umask would normally affect every thread of the process.
// makeFile therefore uses a dedicated thread, which gets a private umask from unshare(2). A container
// may forbid that call, and the file then has fewer permissions for a moment.
func makeFile(path string, mode slotMode) error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
		hasOwnUmask := unix.Unshare(unix.CLONE_FS) == nil
		if hasOwnUmask {
			umask := unix.Umask(0)
			unix.Umask(umask &^ int(mode.unmasked))
		}
		err := unix.Mknod(path, unix.S_IFREG|mode.perm, 0)
		if err == nil && !hasOwnUmask {
			err = addPermissions(path, mode.unmasked)
		}
		result <- err
	}()
	return <-result
}

// addPermissions adds bits to a file's mode. It follows no symbolic link that another user has put
// there.
func addPermissions(path string, perm uint32) error {
	fd, err := lockfile.OpenExisting(path, unix.O_NONBLOCK|unix.O_NOFOLLOW)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	return unix.Fchmod(fd, st.Mode&0o666|perm)
}
