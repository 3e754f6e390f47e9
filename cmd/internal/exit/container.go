package exit

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
)

// containerAdvice is for a dead mount in a container. The daemon belongs to the host, and may well
// be running again.
const containerAdvice = "if the host's daemon is running again, this container's volume still has the old mount: " +
	"restart the container, and use the mount point's parent as its volume; see lockfs help install"

// advice returns what the user can do about an errno, given where the command runs.
func (m meaning) advice() string {
	isDeadMount := m.errno == syscall.ENOTCONN || m.errno == syscall.ECONNABORTED
	if isDeadMount && isInContainer() {
		return containerAdvice
	}
	return m.do
}

// isInContainer reports whether this process runs apart from the daemon: where no daemon could
// mount, or under another root directory than PID 1. Files such as /.dockerenv would not tell,
// because they also exist in a container that runs its own daemon. Tests replace it.
var isInContainer = func() bool {
	if _, err := os.Stat("/dev/fuse"); errors.Is(err, fs.ErrNotExist) {
		return true
	}
	ownRoot, ownErr := os.Stat("/")
	initRoot, initErr := os.Stat("/proc/1/root")
	return ownErr == nil && initErr == nil && !os.SameFile(ownRoot, initRoot)
}
