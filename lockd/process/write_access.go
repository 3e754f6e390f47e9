package process

import (
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// This file finds out, for a Redirection, which processes have its file.

// writeAccess says whether a process can write to a file through one of its descriptors.
type writeAccess uint8

const (
	unknownAccess writeAccess = iota // the process cannot be inspected
	noAccess
	accessUntilExec
	lastingAccess
)

// remainingAccess returns the access that a process has after a close.
//
// A server can have so many descriptors that a look at all of them would take longer than its commit.
// So if a process writes and then calls close(2), only its lowest descriptors are searched for a
// duplicate. Shells, which do depend on duplicates, close theirs with dup2(2).
func remainingAccess(c Close, file File) writeAccess {
	if c.Exit.IsExiting {
		return noAccess
	}
	return readAccess(c.Thread, file, func() bool {
		if !c.HasWritten {
			return true
		}
		call, _, _ := parseSystemCall(readCallerSyscall(c.Thread))
		return call != unix.SYS_CLOSE
	})
}

// accessOf returns the access of a process that is not waiting for this daemon.
func accessOf(pid uint32, file File) writeAccess {
	always := func() bool { return true }
	// The process may move its descriptor to another number while the list is read. It can do that only
	// once, because its close then waits for the Redirection.
	if access := readAccess(liveThread(pid), file, always); access > noAccess {
		return access
	}
	return readAccess(liveThread(pid), file, always)
}

// alwaysSearched is how many of a thread's descriptors readAccess inspects in any case.
const alwaysSearched = 340

// readAccess inspects a thread's descriptors, and asks searchesAll if there are hundreds. It cannot
// tell two opens of one file apart, but only one of them has the write lock.
func readAccess(thread uint32, file File, searchesAll func() bool) writeAccess {
	dir, err := unix.Open(processPath(thread, "/fd"), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return unknownAccess
	}
	defer unix.Close(dir)

	access := noAccess
	var list [8192]byte
	// Count descriptors rather than reads, because a signal to the daemon cuts a read short.
	for count := 0; ; {
		n, _ := unix.ReadDirent(dir, list[:]) // fails if the thread has exited
		if n <= 0 {
			return access
		}
		for _, fd := range appendNumbers(nil, list[:n]) {
			if count == alwaysSearched && !searchesAll() {
				return access
			}
			count++
			found := readAccessThrough(thread, dir, strconv.FormatUint(uint64(fd), 10), file)
			if found == unknownAccess || found == lastingAccess {
				return found
			}
			access = max(access, found)
		}
	}
}

// readAccessThrough inspects one descriptor. dir is the thread's list of them in /proc.
func readAccessThrough(thread uint32, dir int, fd string, file File) writeAccess {
	var st unix.Statx_t
	if err := unix.Statx(dir, fd, unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st); err != nil {
		// Another user's FUSE mount refuses too, but then the link itself can be read.
		if _, err := unix.Readlinkat(dir, fd, make([]byte, 1)); err == unix.EACCES {
			return unknownAccess
		}
		return noAccess
	}
	if file != (File{Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino}) {
		return noAccess
	}

	info, _ := ReadFileAt(unix.AT_FDCWD, processPath(thread, "/fdinfo/"+fd)) // empty if it was closed
	line, _ := FindField(info, "flags:")
	word, _ := nextWord(line)
	flags, _ := strconv.ParseUint(string(word), 8, 32)
	switch {
	case flags&unix.O_ACCMODE == unix.O_RDONLY:
		return noAccess
	case flags&unix.O_CLOEXEC != 0:
		return accessUntilExec
	}
	return lastingAccess
}

// mayBeClosing reports whether a process is in the middle of its exit. Its descriptors vanish from
// /proc before their FLUSH is sent.
func mayBeClosing(pid uint32) bool { return IsExiting(liveThread(pid)) && !HasEnded(pid) }

// hasGivenUp reports whether a process has certainly closed its last descriptor of a file.
func hasGivenUp(pid uint32, file File) bool {
	return HasEnded(pid) || (accessOf(pid, file) == noAccess && !mayBeClosing(pid))
}

// topmostSharer returns the process from which pid has inherited a file, directly or not.
func topmostSharer(pid uint32, file File) uint32 {
	for range maxLineage {
		parent := Parent(pid)
		if accessOf(parent, file) <= noAccess {
			break
		}
		pid = parent
	}
	return pid
}

// findRunningChild returns the newest child that has inherited d, or 0. It prefers one whose
// descriptor survives execve(2), because another thread may be starting an unrelated program.
func findRunningChild(parent uint32, d Descriptor) uint32 {
	var candidate uint32
	for _, child := range slices.Backward(childrenOf(parent)) {
		if !MayHaveStartedSince(child, d.Opened) {
			continue
		}
		access := accessOf(child, d.File)
		if access == lastingAccess {
			return child
		}
		if candidate == 0 && (access == accessUntilExec || mayBeClosing(child)) {
			candidate = child
		}
	}
	return candidate
}

// hasRunningChild reports whether another child than the one that has ended may still be writing to d.
func hasRunningChild(parent uint32, d Descriptor, ended uint32) bool {
	return slices.ContainsFunc(childrenOf(parent), func(child uint32) bool {
		mayHaveFile := child != ended && MayHaveStartedSince(child, d.Opened)
		return mayHaveFile && (accessOf(child, d.File) == lastingAccess || mayBeClosing(child))
	})
}

// isInExec reports whether a thread is in the part of execve(2) that closes descriptors. Its new
// address space has no code yet. Unlike most of /proc, statm can be read during that time.
func isInExec(thread uint32) bool {
	const sizeField, codeField = 0, 3
	text, _ := ReadFileAt(unix.AT_FDCWD, processPath(thread, "/statm")) // empty if it has exited
	pages := ParseNumbers(text)
	return len(pages) > codeField && pages[sizeField] != 0 && pages[codeField] == 0
}
