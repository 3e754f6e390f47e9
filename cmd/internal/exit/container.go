package exit

import (
	"errors"

	"golang.org/x/sys/unix"
)

// containerAdvice is for a dead mount in a container. The daemon belongs to the host, and may well
// be running again.
const containerAdvice = "if the host's daemon is running again, this container's volume still has the old mount: " +
	"restart the container, and use the mount point's parent as its volume; see lockfs help containers"

// advice returns what the user can do about an errno, given where the command runs.
func (m meaning) advice() string {
	isDeadMount := m.errno == unix.ENOTCONN || m.errno == unix.ECONNABORTED
	if isDeadMount && isInContainer() {
		return containerAdvice
	}
	return m.do
}

// isInContainer reports whether this process runs apart from the daemon: where no daemon could
// mount, or from a binary that is itself a volume. Files such as /.dockerenv would not tell,
// because they also exist in a container that runs its own daemon. Tests replace it.
var isInContainer = func() bool {
	if err := unix.Access("/dev/fuse", unix.F_OK); errors.Is(err, unix.ENOENT) {
		return true
	}
	var binary unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, "/proc/self/exe", 0, 0, &binary)
	return err == nil && binary.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}
