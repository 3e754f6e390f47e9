package harness

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// HasSharedMappings reports whether the kernel allows shared mappings of FUSE files that use direct
// I/O. Linux allows them since version 6.6; on older kernels, mmap(2) fails with ENODEV.
func HasSharedMappings() bool {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return false
	}
	var major, minor int
	if _, err := fmt.Sscanf(unix.ByteSliceToString(u.Release[:]), "%d.%d", &major, &minor); err != nil {
		return false
	}
	return major > 6 || (major == 6 && minor >= 6)
}

// MmapReadFlag returns the mmap(2) flag to use for reading a file on a mount: MAP_SHARED if the
// kernel allows it, and MAP_PRIVATE otherwise.
func MmapReadFlag() int {
	if HasSharedMappings() {
		return unix.MAP_SHARED
	}
	return unix.MAP_PRIVATE
}
