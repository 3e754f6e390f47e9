// This file lets a standby do the work of the mounts' aborters, which die with the daemon's container.
//
// A killed daemon cannot exit while one of its threads is invalidating the kernel's cache, and waits
// there for a request that nobody answers any more. Its container would never stop, its clients would
// hang, and the thread may keep the fence table locked. Such a thread has its mount's abort file open,
// so a standby finds that in /proc, and never takes another mount for the daemon's.

package fence

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// abortMountsIfDying aborts the FUSE connections of a daemon that has been killed, but has threads
// left. It returns how many it has aborted.
func abortMountsIfDying(pid int) int {
	if !isDying(pid) {
		return 0
	}
	aborted := map[string]bool{}
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/fd/*", pid)) // the pattern is valid
	for _, path := range descriptors {
		target, _ := os.Readlink(path) // it fails if the thread has exited
		if strings.HasSuffix(target, "/abort") && !aborted[target] && writeAbortFile(path) == nil {
			aborted[target] = true
		}
	}
	return len(aborted)
}

// isDying reports whether a process's main thread has exited, or is about to.
func isDying(pid int) bool {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // empty if the process is gone
	for line := range strings.Lines(string(status)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":\t")
		switch name {
		case "State":
			if strings.HasPrefix(value, "Z") {
				return true
			}
		case "SigPnd", "ShdPnd":
			if pending, _ := strconv.ParseUint(value, 16, 64); pending&(1<<(unix.SIGKILL-1)) != 0 {
				return true
			}
		}
	}
	return false
}

// fusectlMagic is FUSE_CTL_SUPER_MAGIC of linux/magic.h.
const fusectlMagic = 0x65735543

// writeAbortFile aborts a connection. It leaves any file alone that is not in fusectl.
func writeAbortFile(path string) error {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if !isAbortFile(fd) {
		return fmt.Errorf("%s is not in fusectl", path)
	}
	return os.WriteFile(fmt.Sprint("/proc/self/fd/", fd), []byte("1"), 0)
}

// isAbortFile checks the cached mode first, because statfs(2) would hang on a lock with the name
// abort.
func isAbortFile(fd int) bool {
	var file unix.Statx_t
	err := unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_MODE, &file)
	if err != nil || file.Mode != unix.S_IFREG|0o200 {
		return false
	}
	var fileSystem unix.Statfs_t
	return unix.Fstatfs(fd, &fileSystem) == nil && fileSystem.Type == fusectlMagic
}
