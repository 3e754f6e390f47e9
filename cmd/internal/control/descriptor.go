package control

import (
	"errors"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/fs/mountinfo"
)

// Descriptor parses arg as the number of a descriptor inherited from the calling shell, and returns
// the descriptor and the state of its lock.
func Descriptor(op, arg string) (fd int, info ioc.Info, err error) {
	fd, err = strconv.Atoi(arg)
	if err != nil || fd < 0 {
		return 0, info, exit.Usagef(op, "%q is not the number of a descriptor; open the file first, as in exec 9<>FILE, and pass 9", arg)
	}
	if info, err = ioc.InfoOf(fd); err != nil {
		if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOSYS) {
			err = unix.ENOTTY // other file systems reject the ioctl with these errors
		}
		return 0, info, exit.Of(op, exit.FD(fd), err)
	}
	return fd, info, nil
}

// DescriptorsOfDaemon filters the given descriptors, and returns those that refer to files on this
// mount or on another mount of the same daemon. It sends no requests to other file systems, which
// might hang.
func (m Mount) DescriptorsOfDaemon(op string, descriptors []int) []int {
	mounts, _ := lockfile.Mounts() // on error, only this mount is considered
	return slices.DeleteFunc(slices.Clone(descriptors), func(fd int) bool {
		var st unix.Statx_t
		if unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, 0, &st) != nil {
			return true
		}
		dev := unix.Mkdev(st.Dev_major, st.Dev_minor)
		return dev != m.Dev && !slices.ContainsFunc(mounts, func(c mountinfo.Mount) bool {
			return c.Dev == dev && haveOneDaemon(op, []Mount{m, Mount(c)})
		})
	})
}
