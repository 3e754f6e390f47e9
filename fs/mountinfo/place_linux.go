package mountinfo

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Place is a directory and the mount that it belongs to.
type Place struct {
	Path  string // absolute, without symbolic links
	Mount Mount
}

// IsMountPoint reports whether the directory is the root of the mount.
func (p Place) IsMountPoint() bool { return p.Path == p.Mount.Point }

// Find returns the mount that contains a directory. It works on the root of a FUSE mount even if
// the daemon is dead or hung, because opening that directory with O_PATH sends no FUSE request.
func Find(path string) (Place, error) {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return Place{}, err
	}
	defer unix.Close(fd)

	realPath, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", fd))
	if err != nil {
		return Place{}, err
	}
	id, err := mountID(fd)
	if err != nil {
		return Place{}, err
	}

	mounts, err := Read()
	if err != nil {
		return Place{}, err
	}
	i := slices.IndexFunc(mounts, func(m Mount) bool { return m.ID == id })
	if i < 0 {
		return Place{}, fmt.Errorf("mount %d not in /proc/self/mountinfo: %w", id, unix.ENOENT)
	}
	return Place{Path: realPath, Mount: mounts[i]}, nil
}

// mountID returns the ID of the mount in which a file is open.
func mountID(fd int) (id uint64, err error) {
	fdinfo, err := os.ReadFile(fmt.Sprintf("/proc/self/fdinfo/%d", fd))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(fdinfo)) {
		if rest, ok := strings.CutPrefix(line, "mnt_id:"); ok {
			id, err = strconv.ParseUint(strings.TrimSpace(rest), 10, 64)
		}
	}
	if err != nil || id == 0 {
		return 0, fmt.Errorf("no mnt_id in /proc/self/fdinfo: %w", errors.Join(err, unix.EINVAL))
	}
	return id, nil
}
