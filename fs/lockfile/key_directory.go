package lockfile

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

const (
	ephemeralXattr = "user.lockfs.ephemeral"
	keyNamesXattr  = "user.lockfs.keynames"
)

// IsKeyDirectory reports whether a directory is set up for keys. The packages set its ephemeral
// attribute to keys, unless it is already 0 or 1.
func IsKeyDirectory(dir string) bool {
	_, err := unix.Getxattr(dir, ephemeralXattr, nil)
	return err == nil
}

// ChecksKeyNames reports whether the daemon refuses to create or lock a file in dir unless a key
// maps to its name. The result is false if the caller may not read dir.
func ChecksKeyNames(dir string) bool {
	isSetUp := hasXattr(dir, ephemeralXattr, "keys") || hasXattr(dir, keyNamesXattr, "1")
	return isSetUp && !isInDlmfsView(dir)
}

func hasXattr(path, name, value string) bool {
	actual := make([]byte, len(value))
	n, err := unix.Getxattr(path, name, actual)
	return err == nil && string(actual[:n]) == value
}

func isInDlmfsView(dir string) bool {
	fd, err := OpenExisting(dir+"/"+dirLock, unix.O_NONBLOCK)
	if err != nil {
		return errors.Is(err, ErrView)
	}
	defer unix.Close(fd)
	info, err := ioc.InfoOf(fd)
	return err == nil && info.View == ioc.ViewDlmfs
}

// OpenKey is like Open, but in a directory that is set up for keys, it creates a key file. Such a
// file is deleted with its last lock unless it has a value. The posix view cannot create one, so the
// file is an ordinary one there.
//
// The caller must cancel ctx once its lock request has ended. Until then, OpenKey may hold an NL
// lock that keeps the new file alive.
func OpenKey(ctx context.Context, path string, flags int) (int, error) {
	return openOrCreate(path, flags, func() (int, error) {
		target := FinalTarget(path)
		dir := parentOf(target)
		if !hasXattr(dir, ephemeralXattr, "keys") || isInDlmfsView(dir) {
			return create(path, flags)
		}
		return createKeyFile(ctx, target, flags)
	})
}

func createKeyFile(ctx context.Context, path string, flags int) (int, error) {
	for needsAlias := false; ; needsAlias = true {
		alias, err := open(path+"@nl,create,key", unix.O_NONBLOCK)
		if errors.Is(err, unix.EIO) || errors.Is(err, unix.ENOLCK) {
			return -1, err
		}
		if err != nil { // for example, the mount view has no aliases
			return open(path, flags|unix.O_CREAT)
		}

		// O_CREAT makes the daemon pin the file until the descriptor's first lock. Unlike the
		// alias's lock, that does not show up in the listings.
		fd, err := open(path, flags|unix.O_CREAT)
		if err == nil && needsAlias {
			context.AfterFunc(ctx, func() { unix.Close(alias) })
			return fd, nil
		}
		unix.Close(alias)
		if err != nil || !isMissing(path) {
			return fd, err
		}
		unix.Close(fd) // a daemon in another PID namespace pins nothing
	}
}

// Keep turns a key file that the caller has locked into an ordinary one, which stays without a
// value. It does nothing if the caller may not create files in the directory, or in the posix view.
func Keep(path string) {
	target := FinalTarget(path)
	if !IsKeyDirectory(parentOf(target)) {
		return
	}
	if alias, err := open(target+"@nl,create,keep", unix.O_NONBLOCK); err == nil {
		unix.Close(alias)
	}
}
