// Package lockfile finds and opens the file that a lock is taken on, without locking it. It needs
// only the mount: `lockfs run` and package client use it.
//
// The Go API of this package has no compatibility promise.
package lockfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// dirLock is the name of a directory's own lock file.
const dirLock = ".lock"

// Abs is filepath.Abs, but takes ".." as the kernel does: behind a symbolic link it leads to the
// parent of the link's target. The working directory may have been reached by such a link too.
func Abs(path string) (string, error) {
	last := strings.LastIndex("/"+path+"/", "/../")
	if last < 0 {
		return filepath.Abs(path)
	}
	dir, rest := path[:last+2], path[last+2:]
	if !filepath.IsAbs(dir) {
		cwd, err := os.Getwd()
		if err != nil {
			return "", err
		}
		dir = cwd + "/" + dir
	}
	dir, err := filepath.EvalSymlinks(dir)
	return filepath.Join(dir, rest), err
}

// Of returns the absolute path of the lock file of a path: for a file the path itself, for a
// directory .lock in it or, in the view posix, in .lockfs/tree.
func Of(path string) (string, error) {
	abs, err := Abs(path)
	if err != nil {
		return "", err
	}
	if info, err := os.Stat(abs); err != nil || !info.IsDir() {
		return abs, nil
	}
	file := filepath.Join(abs, dirLock)
	if isDirectoryLock(file) {
		return file, nil
	}
	tree, err := Locate(abs)
	return tree.ControlPath("tree", tree.Path, dirLock), err
}

// isDirectoryLock reports whether a file named .lock is the lock of its directory. In the view
// posix it is an ordinary file.
func isDirectoryLock(file string) bool {
	fd, err := OpenExisting(file, unix.O_NONBLOCK)
	if err != nil {
		return errors.Is(err, unix.EACCES) || errors.Is(err, ErrView)
	}
	defer unix.Close(fd)
	info, err := ioc.InfoOf(fd)
	return err == nil && info.View != ioc.ViewPosix
}

// Open opens a lock file without locking it, and creates it if it is missing. It creates nothing
// outside a lockfs mount. flags are added to those of open(2). The error is an fs.PathError with
// the operation "create" or "open".
func Open(path string, flags int) (int, error) {
	fd, err := OpenExisting(path, flags)
	if !errors.Is(err, unix.ENOENT) {
		return fd, err
	}
	if err := CheckCreation(path); err != nil {
		return -1, err
	}
	fd, err = open(path, flags|unix.O_CREAT)
	// another process may have created it
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) || errors.Is(err, unix.EROFS) {
		if fd, existing := OpenExisting(path, flags); existing == nil {
			return fd, nil
		}
	}
	if err != nil {
		return -1, &fs.PathError{Op: "create", Path: path, Err: err}
	}
	return fd, nil
}

// CheckCreation returns an error if a missing name is outside a lockfs mount, or if the host's lease
// has expired. Creating it would then lock its directory in the kernel until the call times out, and
// other processes would queue behind it, where neither a timeout nor a signal can end their wait.
func CheckCreation(path string) error {
	// a directory that the caller cannot read has other errors
	if err := CheckMounted(parentOf(path)); errors.Is(err, ErrNotMounted) || errors.Is(err, unix.EIO) {
		return &fs.PathError{Op: "create", Path: path, Err: err}
	}
	return nil
}

// OpenExisting is Open for a file that exists.
func OpenExisting(path string, flags int) (int, error) {
	fd, err := open(path, flags)
	if errors.Is(err, unix.ETXTBSY) {
		err = ErrView // only there an open for reading finds a lock busy
	}
	if err != nil {
		return -1, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return fd, nil
}

// open calls open(2) again if a signal interrupts it, or if the file was removed between the search
// for its name and the open. It avoids package os, whose files the Go runtime polls: a daemon that
// hangs would then stop the whole program.
func open(path string, flags int) (int, error) {
	for {
		fd, err := unix.Open(path, flags|unix.O_RDONLY|unix.O_NOCTTY|unix.O_CLOEXEC, 0o666)
		if !errors.Is(err, unix.EINTR) && !errors.Is(err, unix.ESTALE) {
			return fd, err
		}
	}
}

// maxSymlinks is the number of symbolic links that the kernel follows in one path.
const maxSymlinks = 40

// parentOf returns the directory in which open(2) creates a missing file, whose name may be a chain
// of symbolic links. It cleans no path, since ".." may follow a link.
func parentOf(path string) string {
	for range maxSymlinks {
		target, err := os.Readlink(path)
		if err != nil {
			break
		}
		if dir, _ := filepath.Split(path); !filepath.IsAbs(target) {
			target = dir + target
		}
		path = target
	}
	dir, _ := filepath.Split(strings.TrimRight(path, "/"))
	return dir + "."
}
