package process

import (
	"fmt"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// maxComparisons limits the work of matching two processes' descriptors for a file. If there are
// more pairs than this, matchAmong compares only descriptors with the same number. The limit does
// not apply if either process has just one descriptor.
const maxComparisons = 4096

// matchAmong finds the descriptors that a process shares with a file's opener. fds lists the
// process's descriptors for the file, and theirs lists the opener's, in ascending order. The result
// contains each descriptor in fds that refers to the same open file description as one in theirs.
//
// The second result is true if the opener has exactly one descriptor for the file. If it has
// several, there is no telling which of them holds the lock.
func matchAmong(pid uint32, fds []uint32, opener uint32, theirs []uint32) (same []uint32, sure bool) {
	comparesAll := min(len(fds), len(theirs)) == 1 || len(fds)*len(theirs) <= maxComparisons
	for _, ours := range fds {
		isSame := func(fd uint32) bool { return sameOpenFile(pid, ours, opener, fd) }
		// Try the same number first, because an inherited descriptor keeps it.
		_, hasNumber := slices.BinarySearch(theirs, ours)
		matchesSameNumber := hasNumber && isSame(ours)
		if matchesSameNumber || (comparesAll && slices.ContainsFunc(theirs, isSame)) {
			same = append(same, ours)
		}
	}
	return same, len(theirs) == 1
}

// subtractDescriptors returns the elements of fds that are not in the second list, which must be a
// subsequence of fds.
func subtractDescriptors(fds, some []uint32) (rest []uint32) {
	for _, fd := range fds {
		if len(some) > 0 && some[0] == fd {
			some = some[1:]
		} else {
			rest = append(rest, fd)
		}
	}
	return rest
}

// sameOpenFile reports whether two descriptors share an open file description, using kcmp(2).
func sameOpenFile(pidA, fdA, pidB, fdB uint32) bool {
	const kcmpFile = 0
	r, _, errno := unix.Syscall6(unix.SYS_KCMP, uintptr(pidA), uintptr(pidB), kcmpFile, uintptr(fdA), uintptr(fdB), 0)
	if errno == unix.EBADF {
		r, _, errno = unix.Syscall6(unix.SYS_KCMP, uintptr(liveThread(pidA)), uintptr(liveThread(pidB)), kcmpFile, uintptr(fdA), uintptr(fdB), 0)
	}
	return errno == 0 && r == 0
}

// liveThread returns a thread through which a process's descriptors can be accessed. The main
// thread is not always suitable: it has no descriptors after it calls pthread_exit(3), even though
// other threads keep running. If all threads are exiting, liveThread returns pid.
func liveThread(pid uint32) uint32 {
	if hasMemory(pid) { // a thread gives up its memory before its descriptors
		return pid
	}
	threads, _ := ReadNumbersAt(unix.AT_FDCWD, fmt.Sprintf("/proc/%d/task", pid)) // none if it has exited
	if i := slices.IndexFunc(threads, hasMemory); i >= 0 {
		return threads[i]
	}
	return pid
}

// sameMemory reports whether two processes share their memory, as after vfork(2).
func sameMemory(pidA, pidB uint32) bool {
	const kcmpVM = 1
	r, _, errno := unix.Syscall6(unix.SYS_KCMP, uintptr(pidA), uintptr(pidB), kcmpVM, 0, 0, 0)
	return errno == 0 && r == 0
}

// descriptorsOf returns the descriptors with which a process has the given file open. It returns
// nil if there are none, or if the process has exited or cannot be inspected.
func descriptorsOf(pid uint32, file File) []uint32 { return readDescriptors(pid)[file] }

// readDescriptors returns a process's descriptors, grouped by inode.
func readDescriptors(pid uint32) map[File][]uint32 { return readDescriptorsWith(pid, identifyInTurn) }

// An identifier returns the file of each of the descriptors in an open /proc/PID/fd. The file is zero
// for a descriptor that has been closed.
type identifier func(dirfd int, fds []uint32) []File

func identifyInTurn(dirfd int, fds []uint32) []File {
	files := make([]File, len(fds))
	for i, fd := range fds {
		files[i] = identify(dirfd, fd)
	}
	return files
}

func identify(dirfd int, fd uint32) File {
	var st unix.Statx_t
	if unix.Statx(dirfd, strconv.FormatUint(uint64(fd), 10), unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st) != nil {
		return File{}
	}
	return File{Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino}
}

func readDescriptorsWith(pid uint32, identifyAll identifier) map[File][]uint32 {
	for thread := pid; ; {
		found, next := readThreadDescriptors(thread, identifyAll), thread
		if !hasMemory(thread) { // the thread may have exited before or during the read
			next = liveThread(pid)
		}
		if next == thread || next == pid {
			return found
		}
		thread = next
	}
}

func readThreadDescriptors(pid uint32, identifyAll identifier) map[File][]uint32 {
	found := map[File][]uint32{}
	dir := "/proc/" + strconv.FormatUint(uint64(pid), 10) + "/fd"
	dirfd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return found
	}
	defer unix.Close(dirfd)
	all, err := readDirNumbers(dirfd)
	if err != nil {
		return found
	}
	for i, file := range identifyAll(dirfd, all) {
		if file != (File{}) {
			found[file] = append(found[file], all[i])
		}
	}
	return found
}
