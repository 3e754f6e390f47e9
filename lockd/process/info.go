package process

import (
	"bytes"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// ErrGone is returned for a process or thread that does not exist or is outside the PID namespace
// of this daemon.
var ErrGone = errors.New("no such process")

// maxCmdline is the length, in bytes, to which a command line is truncated.
const maxCmdline = 4096

// Info describes a thread for listings.
type Info struct {
	PID            uint32        // of the thread
	Tgid           uint32        // of its process
	Comm           string        // thread name: at most 15 arbitrary bytes
	Started        time.Duration // since boot, in steps of 10 ms
	HasPendingKill bool          // SIGKILL is pending, so it dies when its system call returns
}

// ReadInfo returns the information that listings show about a thread, except for the user and the
// command line. It takes about 6 µs.
func ReadInfo(tid uint32) (Info, error) {
	if tid == 0 {
		return Info{}, ErrGone
	}

	var path pathBuffer
	var buf [statSize]byte
	n, err := readFile(path.formatStat(tid), buf[:])
	if err != nil {
		return Info{}, err
	}
	var st stat
	if err := st.parse(buf[:n]); err != nil {
		return Info{}, err
	}

	info := Info{PID: tid, Tgid: Tgid(tid), Comm: string(parseComm(buf[:n])), Started: time.Duration(st.start) * clockTick}
	info.HasPendingKill = st.hasPendingKill()
	if info.Tgid == 0 {
		return Info{}, ErrGone
	}
	if info.Comm == MonitorThread {
		info.Comm = Comm(tid)
	}
	return info, nil
}

// Tgid returns the process (thread group) that a thread belongs to, or 0 if the thread does not
// exist. It needs only one system call if the thread is a main thread or was looked up recently.
func Tgid(tid uint32) uint32 {
	if tid == 0 {
		return 0
	}
	group := &recentGroups[tid%uint32(len(recentGroups))]
	if last := group.Load(); uint32(last>>32) == tid && isInGroup(uint32(last), tid) {
		return uint32(last)
	}
	if isInGroup(tid, tid) {
		return tid
	}
	id, _ := readStatusField(tid, "Tgid:")
	if id != 0 {
		group.Store(uint64(tid)<<32 | uint64(id))
	}
	return id
}

// Parent returns the parent of a process, or 0 if there is none.
func Parent(pid uint32) uint32 {
	var st stat
	if st.read(pid) != nil {
		return 0
	}
	return st.ppid
}

// recentGroups caches the thread groups of non-main threads. Each entry has the thread ID in its
// high 32 bits and the group ID in its low 32 bits.
var recentGroups [1024]atomic.Uint64

// isInGroup reports whether thread tid exists and belongs to thread group tgid. It calls tgkill(2)
// with signal 0, which fails with ESRCH if there is no such thread in the group. EPERM means that
// the thread is there, but this process may not signal it.
func isInGroup(tgid, tid uint32) bool {
	if tgid == 0 || tid == 0 {
		return false
	}
	err := unix.Tgkill(int(tgid), int(tid), 0)
	return err == nil || err == unix.EPERM
}

// InOtherNamespace reports whether the thread that sent a FUSE request is outside this daemon's PID
// namespace. The kernel reports such a thread's ID as 0, so nothing can be looked up about it.
func InOtherNamespace(tid uint32) bool { return tid == 0 }

// Groups returns the supplementary groups of a thread.
func Groups(tid uint32) ([]uint32, error) {
	var path pathBuffer
	var buf [4096]byte
	text, err := readAll(unix.AT_FDCWD, path.format(tid, "/status"), buf[:])
	if err != nil {
		return nil, err
	}
	line, _ := FindField(text, "Groups:")
	return ParseNumbers(line), nil
}

// Umask returns the umask of a thread. It is unknown if the thread has exited or is in another PID
// namespace.
func Umask(tid uint32) (umask uint32, known bool) {
	var buf [256]byte // the umask is on the second line, after the name
	line, _ := FindField(recentStatusFiles.read(tid, buf[:]), "Umask:")
	word, _ := nextWord(line)
	mask, err := strconv.ParseUint(string(word), 8, 32)
	return uint32(mask), err == nil
}

// Comm returns the name of a thread, or "" if it has exited. For a thread named [MonitorThread], it
// returns the name of the process instead. Go reuses threads, so one that has requested a lock may
// later get that special name, which should not be shown as the holder's.
func Comm(tid uint32) string {
	comm := readName(tid)
	if comm == MonitorThread {
		return readName(Tgid(tid))
	}
	return comm
}

// Cmdline returns a process's arguments, joined by spaces and truncated to 4096 bytes. It returns
// "" for zombies, kernel threads and processes that have exited. The process controls these bytes,
// so escape them before displaying them.
//
// Cmdline can block on the daemon itself, because the arguments may be in memory that is mapped
// from our own mount. It must therefore not be called from the goroutine that reads the FUSE
// device, or with a mutex held. It avoids raw system calls, so other goroutines keep running while
// it blocks.
func Cmdline(pid uint32) string {
	fd, err := unix.Open("/proc/"+strconv.FormatUint(uint64(pid), 10)+"/cmdline", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return ""
	}
	defer unix.Close(fd)
	buf := make([]byte, maxCmdline)
	n, err := unix.Read(fd, buf)
	if err != nil {
		return ""
	}
	return string(bytes.ReplaceAll(bytes.TrimRight(buf[:n], "\x00"), []byte{0}, []byte{' '}))
}
