package process

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// A Reference is a descriptor of a process.
type Reference struct{ PID, FD uint32 }

// ReadReferences returns the descriptors of a process by inode. It returns none if the process has
// ended or cannot be examined.
func ReadReferences(pid uint32) map[File][]Reference {
	all := map[File][]Reference{}
	for file, fds := range readDescriptors(pid) {
		for _, fd := range fds {
			all[file] = append(all[file], Reference{pid, fd})
		}
	}
	return all
}

// IsAmong reports whether one of some descriptors is the same open file.
func (r Reference) IsAmong(others []Reference) bool {
	return slices.ContainsFunc(others, func(o Reference) bool { return sameOpenFile(r.PID, r.FD, o.PID, o.FD) })
}

// IsDisconnected reports whether the descriptor is of a FUSE mount whose daemon has ended. It waits
// for the answer of a daemon that has not.
func (r Reference) IsDisconnected() bool {
	err := unix.Statfs(fmt.Sprintf("/proc/%d/fd/%d", liveThread(r.PID), r.FD), new(unix.Statfs_t))
	return errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED)
}

// List returns all processes, or none if /proc cannot be read.
func List() []uint32 {
	pids, _ := ReadNumbersAt(unix.AT_FDCWD, "/proc")
	return pids
}

// Exists reports whether a number is that of a process, and not of another thread. It reads no
// file.
func Exists(pid uint32) bool { return isInGroup(pid, pid) }

// MayHaveStartedSince reports whether a process exists and may have started after a time. Only such
// a process can have inherited a descriptor that was opened then.
func MayHaveStartedSince(pid uint32, since time.Duration) bool {
	var st stat
	return st.read(pid) == nil && !startedBefore(st.start, since)
}

// FindSharers returns the processes that have inherited an open file, which some known processes
// have and which was opened at a time. It examines every process of the host, in some 10 µs for
// each.
func FindSharers(known []uint32, file File, opened time.Duration) (pids []uint32) {
	var theirs []Reference
	for _, pid := range known {
		theirs = append(theirs, ReadReferences(pid)[file]...)
	}
	isShared := func(r Reference) bool { return r.IsAmong(theirs) }
	for _, pid := range List() {
		if !slices.Contains(known, pid) && MayHaveStartedSince(pid, opened) && slices.ContainsFunc(ReadReferences(pid)[file], isShared) {
			pids = append(pids, pid)
		}
	}
	return pids
}
