package process

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// A Reference identifies one file descriptor of one process.
type Reference struct{ PID, FD uint32 }

// ReadReferences returns a process's descriptors, grouped by inode. The map is empty if the process
// has exited or cannot be inspected.
func ReadReferences(pid uint32) map[File][]Reference { return toReferences(pid, readDescriptors(pid)) }

func toReferences(pid uint32, descriptors map[File][]uint32) map[File][]Reference {
	all := map[File][]Reference{}
	for file, fds := range descriptors {
		for _, fd := range fds {
			all[file] = append(all[file], Reference{pid, fd})
		}
	}
	return all
}

// IsAmong reports whether r shares its open file description with any of the given descriptors.
func (r Reference) IsAmong(others []Reference) bool {
	return slices.ContainsFunc(others, func(o Reference) bool { return sameOpenFile(r.PID, r.FD, o.PID, o.FD) })
}

// IsDisconnected reports whether the descriptor belongs to a FUSE mount whose daemon has exited. It
// calls statfs(2), so if the daemon is alive, the call blocks until the daemon replies.
func (r Reference) IsDisconnected() bool {
	err := unix.Statfs(fmt.Sprintf("/proc/%d/fd/%d", liveThread(r.PID), r.FD), new(unix.Statfs_t))
	return errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED)
}

// List returns all processes, or none if /proc cannot be read.
func List() []uint32 {
	pids, _ := ReadNumbersAt(unix.AT_FDCWD, "/proc")
	return pids
}

// Exists reports whether pid is an existing process, as opposed to a non-main thread. It does not
// read /proc.
func Exists(pid uint32) bool { return isInGroup(pid, pid) }

// MayHaveStartedSince reports whether a process exists and may have started after the given time,
// which is measured from boot. Only such a process can have inherited a descriptor that was opened
// at that time.
func MayHaveStartedSince(pid uint32, since time.Duration) bool {
	var st stat
	return st.read(pid) == nil && !startedBefore(st.start, since)
}

// FindSharers returns the other processes that have inherited a descriptor of the given file from
// one of the known processes. opened is the time at which the file was opened, measured from boot.
// FindSharers inspects every process on the host, at about 10 µs each.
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
