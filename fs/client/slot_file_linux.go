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
// created with the directory's permissions, so that every user of the directory can use the slot.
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

// makeSlot creates a slot's file. Like an alias with the create option, it gives root's file to the
// directory's owner, who could otherwise never take that slot.
func makeSlot(path string) error {
	var dir unix.Stat_t
	if err := unix.Stat(filepath.Dir(path), &dir); err != nil {
		return err
	}
	if err := makeFile(path, dir.Mode&0o666); err != nil {
		return err
	}
	belongsToRoot := dir.Uid == 0 && dir.Gid == 0
	if os.Geteuid() == 0 && !belongsToRoot && dir.Mode&unix.S_ISVTX == 0 {
		_ = unix.Lchown(path, int(dir.Uid), int(dir.Gid)) // if that is refused, root can still use the slot
	}
	return nil
}

// makeFile creates a file with exactly the given permissions, ignoring the umask. Clearing the
// umask would normally affect every thread of the process. makeFile therefore uses a dedicated
// thread, which gets a private umask from unshare(2). A container may forbid that call, and the
// file then has fewer permissions for a moment.
func makeFile(path string, perm uint32) error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
		hasOwnUmask := unix.Unshare(unix.CLONE_FS) == nil
		if hasOwnUmask {
			unix.Umask(0)
		}
		err := unix.Mknod(path, unix.S_IFREG|perm, 0)
		if err == nil && !hasOwnUmask {
			err = setPermissions(path, perm)
		}
		result <- err
	}()
	return <-result
}

// setPermissions is like chmod(2), but follows no symbolic link that another user has put there.
func setPermissions(path string, perm uint32) error {
	fd, err := lockfile.OpenExisting(path, unix.O_NONBLOCK|unix.O_NOFOLLOW)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return unix.Fchmod(fd, perm)
}
