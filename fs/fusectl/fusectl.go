// Package fusectl controls FUSE connections through the kernel's fusectl file system, which is
// usually mounted at /sys/fs/fuse/connections. [OpenAbortSwitch] opens the file that aborts a
// connection, [Exists] checks whether a connection exists, and [IsIdle] whether it has requests.
//
// A connection lasts until its last mount is gone and its last file has been closed by every
// process. Its number is the file system's minor device number, which the kernel reuses for later
// connections.
//
// The Go API of this package has no compatibility promise.
package fusectl

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// OpenAbortSwitch opens a connection's abort file. The first write to the file aborts the
// connection: all waiting requests then fail with ECONNABORTED, and reads of the device fail with
// ENODEV. The open file never affects a later connection with the same number. Only root and the
// user who mounted the file system may open it.
func OpenAbortSwitch(number uint32) (*os.File, error) {
	dir, err := openDir()
	if err != nil {
		return nil, err
	}
	defer unix.Close(dir)
	path := strconv.FormatUint(uint64(number), 10) + "/abort"
	fd, err := unix.Openat(dir, path, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: "fusectl/" + path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// Exists reports whether the kernel has a FUSE connection with the given number. If that cannot be
// determined, it returns true.
func Exists(number uint32) bool {
	dir, err := openDir()
	if err != nil {
		return true
	}
	defer unix.Close(dir)
	var st unix.Statx_t
	return unix.Statx(dir, strconv.FormatUint(uint64(number), 10), 0, 0, &st) != unix.ENOENT
}

// IsIdle reports whether a connection is known to have no requests in flight. Only root and the
// user who mounted the file system can find out; for others, it returns false.
func IsIdle(number uint32) bool {
	dir, err := openDir()
	if err != nil {
		return false
	}
	defer unix.Close(dir)
	fd, err := unix.Openat(dir, strconv.FormatUint(uint64(number), 10)+"/waiting", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	var text [2]byte
	n, _ := unix.Read(fd, text[:])
	return n == len(text) && string(text[:]) == "0\n"
}

// openDir opens the root directory of the fusectl file system. If fusectl is not mounted in its
// usual place, openDir creates a detached mount that no other process sees, which requires root
// privileges.
func openDir() (dir int, err error) {
	var st unix.Statfs_t
	const path, magic = "/sys/fs/fuse/connections", 0x65735543
	if err := unix.Statfs(path, &st); err == nil && st.Type == magic {
		return unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	}

	fs, err := unix.Fsopen("fusectl", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return -1, &os.PathError{Op: "mount", Path: "fusectl", Err: err}
	}
	defer unix.Close(fs)
	if err := unix.FsconfigCreate(fs); err != nil {
		return -1, &os.PathError{Op: "mount", Path: "fusectl", Err: err}
	}
	return unix.Fsmount(fs, unix.FSMOUNT_CLOEXEC, 0)
}
