package control

import (
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// A path in the tree may be longer than PATH_MAX, the limit for a single system call. The functions
// in this file accept paths of any length.

// atLongPath opens the leading directories of a path until the rest is shorter than PATH_MAX. It
// then passes the last opened directory and the rest of the path to the callback, which should make
// an *at system call such as openat(2). It retries on EINTR.
func atLongPath(op, path string, call func(dir int, rest string) error) error {
	dir, rest := unix.AT_FDCWD, path
	var err error
	for len(rest) >= unix.PathMax && err == nil {
		cut := strings.LastIndexByte(rest[:unix.PathMax], '/')
		if cut <= 0 {
			break // a single name is too long; let the call report that
		}
		if dir, err = openAt(dir, rest[:cut], unix.O_PATH|unix.O_DIRECTORY); err == nil {
			defer unix.Close(dir)
		}
		rest = rest[cut+1:]
	}

	if err == nil {
		for err = call(dir, rest); err == unix.EINTR; {
			err = call(dir, rest)
		}
	}
	if err != nil {
		return &os.PathError{Op: op, Path: path, Err: err}
	}
	return nil
}

func openAt(dir int, path string, flags int) (int, error) {
	for {
		if fd, err := unix.Openat(dir, path, flags|unix.O_CLOEXEC, 0); err != unix.EINTR {
			return fd, err
		}
	}
}

func openLongPath(path string, flags int) (f *os.File, err error) {
	err = atLongPath("open", path, func(dir int, rest string) error {
		fd, err := openAt(dir, rest, flags)
		if err == nil {
			f = os.NewFile(uintptr(fd), path)
		}
		return err
	})
	return f, err
}

func statLongPath(path string) (st unix.Stat_t, err error) {
	err = atLongPath("stat", path, func(dir int, rest string) error { return unix.Fstatat(dir, rest, &st, unix.AT_SYMLINK_NOFOLLOW) })
	return st, err
}
