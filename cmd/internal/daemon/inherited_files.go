package daemon

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// closeInheritedFiles closes all inherited descriptors on FUSE mounts, except for the standard
// streams. A shell that holds a lock passes such descriptors on, and the daemon would otherwise
// keep that lock for as long as it runs. The daemon could also deadlock during a reload: every
// process that it starts closes its copies of the descriptors, and those close calls block while
// the mount is paused.
func closeInheritedFiles() {
	list, _ := os.ReadDir("/proc/self/fd") // nothing can be done without /proc
	for _, e := range list {
		fd, err := strconv.Atoi(e.Name())
		if err == nil && fd > 2 && isOnFUSE(fd) {
			_ = unix.Close(fd)
		}
	}
}

func isOnFUSE(fd int) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(fd, &st) == nil && st.Type == unix.FUSE_SUPER_MAGIC
}
