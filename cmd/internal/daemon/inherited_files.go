package daemon

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// closeInheritedFiles closes the descriptors of files on FUSE mounts that this process got from its
// parent, for example from a shell that holds a lock. The daemon would keep such a lock for as long
// as it runs. While it takes a mount over, it would wait for itself: each new process closes its
// copies, and no daemon answers that then. The standard descriptors stay.
func closeInheritedFiles() {
	list, _ := os.ReadDir("/proc/self/fd") // without /proc there is nothing to find
	for _, e := range list {
		fd, err := strconv.Atoi(e.Name())
		var st unix.Statfs_t
		if err == nil && fd > 2 && unix.Fstatfs(fd, &st) == nil && st.Type == unix.FUSE_SUPER_MAGIC {
			_ = unix.Close(fd)
		}
	}
}
