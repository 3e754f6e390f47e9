package mountuse

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// maxReads is how many descriptors and mappings a scan inspects before giving up. Each one delays
// the daemon's startup by about 10 µs, and any user's processes can have millions of them.
const maxReads = 1 << 17

var errTooMany = errors.New("the processes of this machine have too many open files")

// scanProcesses finds other processes that have opened or mapped a file on the given mounts. It
// matches files by device number, so it works across mount namespaces and for detached mounts
// (umount -l). It inspects at most the given number of descriptors and mappings, and returns
// errTooMany if there are more.
func scanProcesses(mounts []Mount, reads int) (Users, error) {
	var users Users
	if len(mounts) == 0 {
		return users, nil
	}

	s := scan{mounts: mounts, readsLeft: reads}
	procs, err := os.ReadDir("/proc")
	if err != nil {
		return users, err
	}
	for _, p := range procs {
		pid, err := strconv.Atoi(p.Name())
		if err != nil || pid == os.Getpid() {
			continue
		}
		uses, err := s.usedBy(filepath.Join("/proc", p.Name()))
		switch {
		case uses:
			users.PIDs = append(users.PIDs, pid)
		case errors.Is(err, errTooMany):
			return users, err
		case err == nil, errors.Is(err, fs.ErrNotExist), errors.Is(err, unix.ESRCH):
			// The process does not use the mounts, or has exited in the meantime.
		case s.mayUse(p.Name()):
			users.Hidden++
		}
	}
	return users, nil
}

// A scan is one search of /proc for files on a set of mounts.
type scan struct {
	mounts    []Mount
	readsLeft int
}

// usedBy reports whether a process has an open or memory-mapped file on any of the mounts. dir is
// the process's directory in /proc.
func (s *scan) usedBy(dir string) (bool, error) {
	fds, err := os.ReadDir(filepath.Join(dir, "fd"))
	if err != nil {
		return false, err
	}
	for _, fd := range fds {
		s.readsLeft--
		if s.readsLeft < 0 {
			return false, errTooMany
		}
		var st unix.Statx_t

		// Follow the link to the file, but without sending a request to its daemon.
		flags := unix.AT_STATX_DONT_SYNC | unix.AT_NO_AUTOMOUNT
		err := unix.Statx(unix.AT_FDCWD, filepath.Join(dir, "fd", fd.Name()), flags, 0, &st)
		switch {
		case errors.Is(err, unix.ENOENT): // closed in the meantime
		case err != nil:
			return false, err
		case s.hasDevice(unix.Mkdev(st.Dev_major, st.Dev_minor)):
			return true, nil
		}
	}
	return s.mappedBy(dir)
}

func (s *scan) hasDevice(dev uint64) bool {
	return slices.ContainsFunc(s.mounts, func(m Mount) bool { return m.Dev == dev })
}

// mappedBy reports whether a process has memory-mapped a file on any of s.mounts. The process is
// given by its /proc directory. A mapping keeps a file in use after its descriptor is closed.
func (s *scan) mappedBy(dir string) (bool, error) {
	h, err := os.Open(filepath.Join(dir, "maps"))
	if err != nil {
		return false, err
	}
	defer h.Close()
	var devices [][]byte
	for _, m := range s.mounts {
		devices = append(devices, fmt.Appendf(nil, " %02x:%02x ", unix.Major(m.Dev), unix.Minor(m.Dev)))
	}
	lines := bufio.NewScanner(h)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() { // address perms offset major:minor inode path
		s.readsLeft--
		if s.readsLeft < 0 {
			return false, errTooMany
		}
		if slices.ContainsFunc(devices, func(d []byte) bool { return bytes.Contains(lines.Bytes(), d) }) {
			return true, nil
		}
	}
	return false, lines.Err()
}

// mayUse reports whether a process that we cannot inspect could have an open file on any of the
// mounts. This is ruled out only if the process belongs to another user and none of the mounts had
// allow_other.
func (s *scan) mayUse(pid string) bool {
	if slices.ContainsFunc(s.mounts, func(m Mount) bool { return m.Others }) {
		return true
	}
	var st unix.Stat_t
	return unix.Stat(filepath.Join("/proc", pid), &st) == nil && int(st.Uid) == os.Geteuid()
}
