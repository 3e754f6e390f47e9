package harness

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// HasSharedMappings reports whether the kernel permits shared mappings of files on a FUSE mount
// with direct I/O. Linux does since version 6.6; before, mmap(2) returns ENODEV.
func HasSharedMappings() bool {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return false
	}
	var major, minor int
	if _, err := fmt.Sscanf(unix.ByteSliceToString(u.Release[:]), "%d.%d", &major, &minor); err != nil {
		return false
	}
	return major > 6 || major == 6 && minor >= 6
}

// MmapReadFlag returns the mmap(2) flag with which every file can be mapped for reading:
// MAP_PRIVATE where the kernel refuses shared mappings of files on a mount.
func MmapReadFlag() int {
	if HasSharedMappings() {
		return unix.MAP_SHARED
	}
	return unix.MAP_PRIVATE
}
