package process

import (
	"bytes"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// ClockTick is the precision of a process's start time.
const ClockTick = clockTick

// Lineage says where a process comes from, and how it treats signals.
type Lineage struct {
	Parent      uint32
	HasTerminal bool
	started     uint64 // in clock ticks

	ignored, caught uint64
}

// ReadLineage describes a process. It returns ErrGone for a zombie whose threads have all exited. It
// blocks while the process is in execve(2).
func ReadLineage(pid uint32) (Lineage, error) {
	var st stat
	if err := st.read(pid); err != nil {
		return Lineage{}, err
	}
	if st.state == 'Z' && liveThread(pid) == pid {
		return Lineage{}, ErrGone
	}
	return Lineage{Parent: st.ppid, HasTerminal: st.terminal != 0, started: st.start, ignored: st.ignored, caught: st.caught}, nil
}

// Started returns the earliest and the latest time since boot at which the process may have started.
func (l Lineage) Started() (earliest, latest time.Duration) {
	earliest = time.Duration(l.started) * clockTick
	return earliest, earliest + clockTick
}

// Ignores reports whether the process ignores a signal.
func (l Lineage) Ignores(sig unix.Signal) bool { return l.ignored&(1<<(sig-1)) != 0 }

// Catches reports whether the process has a handler for a signal.
func (l Lineage) Catches(sig unix.Signal) bool { return l.caught&(1<<(sig-1)) != 0 }

// Group returns the process group of a process, or 0 if it has exited. It does not read /proc.
func Group(pid uint32) uint32 {
	if pid == 0 {
		return 0
	}
	group, err := unix.Getpgid(int(pid))
	if err != nil {
		return 0
	}
	return uint32(group)
}

// ChildrenOfThread returns the children of one thread, oldest first, or none if they cannot be read.
// Unlike ReadLineage, it never waits for the thread.
func ChildrenOfThread(tid uint32) (children []uint32) {
	text, _ := ReadFileAt(unix.AT_FDCWD, processPath(tid, "/task/"+strconv.FormatUint(uint64(tid), 10)+"/children"))
	for word := range bytes.FieldsSeq(text) {
		pid, _ := parseNumber(word)
		children = append(children, uint32(pid))
	}
	return children
}

// Compare orders two descriptors by their open file descriptions, and returns 0 if they share one.
// ok is false if either has been closed, or cannot be inspected. It blocks like ReadLineage.
func (r Reference) Compare(other Reference) (order int, ok bool) {
	const kcmpFile = 0
	result, _, errno := unix.Syscall6(unix.SYS_KCMP, uintptr(r.PID), uintptr(other.PID), kcmpFile, uintptr(r.FD), uintptr(other.FD), 0)
	if errno == unix.EBADF {
		result, _, errno = unix.Syscall6(unix.SYS_KCMP, uintptr(liveThread(r.PID)), uintptr(liveThread(other.PID)), kcmpFile, uintptr(r.FD), uintptr(other.FD), 0)
	}
	if errno != 0 || result > 2 {
		return 0, false
	}
	return [...]int{0, -1, 1}[result], true
}

// Path returns the descriptor's link in /proc.
func (r Reference) Path() string {
	return processPath(liveThread(r.PID), "/fd/") + strconv.FormatUint(uint64(r.FD), 10)
}

// Refers reports whether the descriptor is still open on the given file. It never asks the file's
// daemon.
func (r Reference) Refers(file File) bool {
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, r.Path(), unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st) != nil {
		return false
	}
	return file == File{Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino}
}

// Access returns the descriptor's access mode. Both results are false for O_PATH, and if it has been
// closed.
func (r Reference) Access() (isReadable, isWritable bool) {
	var link unix.Stat_t
	if unix.Lstat(r.Path(), &link) != nil {
		return false, false
	}
	return link.Mode&unix.S_IRUSR != 0, link.Mode&unix.S_IWUSR != 0
}

// IsClosedOnExec reports whether the descriptor has FD_CLOEXEC. It is false if it has been closed.
func (r Reference) IsClosedOnExec() bool {
	text, _ := ReadFileAt(unix.AT_FDCWD, processPath(liveThread(r.PID), "/fdinfo/"+strconv.FormatUint(uint64(r.FD), 10)))
	field, _ := FindField(text, "flags:")
	flags, _ := strconv.ParseUint(string(bytes.TrimSpace(field)), 8, 32)
	return flags&unix.O_CLOEXEC != 0
}
