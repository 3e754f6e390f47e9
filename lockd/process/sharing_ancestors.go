package process

import (
	"slices"
	"time"
)

// HasOpen reports whether a process has a descriptor of a file.
func HasOpen(pid uint32, file File) bool { return len(descriptorsOf(pid, file)) > 0 }

// OutputsTo reports whether a file is a process's standard output.
func OutputsTo(pid uint32, file File) bool { return slices.Contains(descriptorsOf(pid, file), 1) }

// FindSharingAncestors returns the chain of ancestors through which a process may have inherited a
// descriptor of the given file. The opened parameter is the time of the open, measured from boot.
//
// The chain includes only ancestors that could have inherited the descriptor themselves. It stops
// before the first one that started too early for that, or that does not have the file open.
func FindSharingAncestors(pid uint32, file File, opened time.Duration) (pids []uint32) {
	var st stat
	if opened == 0 || st.read(pid) != nil {
		return nil
	}
	for pid = st.ppid; st.read(pid) == nil && !startedBefore(st.start, opened) && HasOpen(pid, file); pid = st.ppid {
		pids = append(pids, pid)
	}
	return pids
}
