// Package fusectl controls FUSE connections through the kernel's file system fusectl, which is
// usually mounted at /sys/fs/fuse/connections. [OpenAbortSwitch] opens the switch that aborts a
// connection, [Exists] looks for a connection, [IsIdle] for its requests.
//
// A connection lasts until the last mount of its file system has ended and the last file in it is
// closed, in any process. Its number is the minor device number of the file system. The kernel uses
// the number again for later connections.
//
// The Go API of this package has no compatibility promise.
package fusectl

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// OpenAbortSwitch opens the switch that aborts a connection. It does not abort it: the first write
// to the switch does. Then all waiting requests fail with ECONNABORTED, and reads of the device
// with ENODEV. The open switch never acts on a later connection with the same number. Only root and
// the user who mounted may open it.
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

// Exists reports whether a connection with that number exists. If that cannot be determined, it
// returns true.
func Exists(number uint32) bool {
	dir, err := openDir()
	if err != nil {
		return true
	}
	defer unix.Close(dir)
	var st unix.Statx_t
	return unix.Statx(dir, strconv.FormatUint(uint64(number), 10), 0, 0, &st) != unix.ENOENT
}

// IsIdle reports whether a connection is known to have no request under way. Only root and the user
// who mounted can know that.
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

// openDir opens the directory of connections where it is usually mounted. If it is not mounted
// there, openDir makes a detached mount that no other process sees. Only root may do that.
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
