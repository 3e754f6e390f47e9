package process

import (
	"bytes"
	"cmp"
	"os"
	"runtime"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// WaitsForOFD reports whether a thread is blocked in fcntl(2) on an open file description lock
// (F_OFD_SETLK or F_OFD_SETLKW), as opposed to a process-associated lock. The FUSE request does not
// say which.
// WaitsForOFD returns false if the thread cannot be inspected. The goroutine that reads the FUSE
// device must not call it (see the package comment).
func WaitsForOFD(tid uint32) bool {
	if tid == 0 {
		return false
	}
	// Only fcntl(2) sends such a request, so the system call number, which differs for 32-bit
	// programs, need not be checked.
	_, _, cmd := parseSystemCall(readCallerSyscall(tid))
	return cmd == unix.F_OFD_SETLKW || cmd == unix.F_OFD_SETLK
}

// addWatchCalls lists the system call numbers of inotify_add_watch(2) and fanotify_mark(2), by
// architecture. See renameCalls for the caveat about 32-bit programs.
var addWatchCalls = map[string][]uint64{
	"amd64": {254, 301 /* 32-bit: */, 292, 339},
	"arm64": {27, 263 /* 32-bit: */, 317, 368},
}

// IsAddingWatch reports whether a thread is in inotify_add_watch(2) or fanotify_mark(2). It returns
// false if the thread cannot be examined. Calling IsAddingWatch from the goroutine that reads the
// FUSE device can deadlock (see the package comment).
func IsAddingWatch(tid uint32) bool {
	if tid == 0 {
		return false
	}
	nr, _, _ := parseSystemCall(readCallerSyscall(tid))
	return slices.Contains(addWatchCalls[runtime.GOARCH], uint64(nr))
}

// A thread goes to sleep shortly after it sends a FUSE request, unless that is for read-ahead. We check
// it every sleepPoll, for sleepDelay. On a busy machine, it may not get a CPU in that time, so we then
// wait until it has run for sleepWork, or for maxSleepDelay.
const (
	sleepPoll     = 50 * time.Microsecond
	sleepDelay    = 20 * time.Millisecond
	sleepWork     = time.Millisecond
	maxSleepDelay = time.Second
)

// readCallerSyscall returns the fields of /proc/TID/syscall for a thread that is waiting for this
// daemon, or nil if they cannot be read. It polls, because the file contains only "running" until the
// thread goes to sleep.
func readCallerSyscall(tid uint32) (words [][]byte) {
	var path pathBuffer
	buf := make([]byte, 256) // nine numbers of at most 18 characters
	var workBefore time.Duration
	for began := time.Now(); ; time.Sleep(sleepPoll) {
		n, err := readFile(path.format(tid, "/syscall"), buf) // may block on exec_update_lock
		if err != nil {
			return nil
		}
		if isAsleep := bytes.IndexByte(buf[:n], ' ') >= 0; isAsleep {
			return bytes.Fields(buf[:n])
		}
		if waited := time.Since(began); waited > sleepDelay {
			work := cpuTimeOf(tid)
			workBefore = cmp.Or(workBefore, work)
			if work == 0 || work-workBefore > sleepWork || waited > maxSleepDelay {
				return bytes.Fields(buf[:n])
			}
		}
	}
}

// cpuTimeOf returns how long a thread has run, or 0 if that is unknown.
func cpuTimeOf(tid uint32) time.Duration {
	text, _ := ReadFileAt(unix.AT_FDCWD, processPath(tid, "/schedstat"))
	nanoseconds, _ := parseNumber(text)
	return time.Duration(nanoseconds)
}

// readSystemCall returns the number and the first two arguments of the system call in which a
// thread is blocked. The number is -1 if the thread is not in a system call or cannot be inspected.
func readSystemCall(tid uint32) (nr int64, first, second uint64) {
	// may block on exec_update_lock
	text, err := os.ReadFile("/proc/" + strconv.FormatUint(uint64(tid), 10) + "/syscall")
	if err != nil {
		return -1, 0, 0
	}
	return parseSystemCall(bytes.Fields(text))
}

// parseSystemCall extracts the system call number and the first two arguments from the fields of
// /proc/TID/syscall. The number is -1 if the fields cannot be parsed.
func parseSystemCall(fields [][]byte) (nr int64, first, second uint64) {
	if len(fields) < 3 {
		return -1, 0, 0
	}
	nr, err := strconv.ParseInt(string(fields[0]), 10, 64)
	if err != nil {
		return -1, 0, 0
	}
	return nr, parseHex(fields[1]), parseHex(fields[2])
}

// parseHex parses a hexadecimal argument, or returns 0.
func parseHex(word []byte) uint64 {
	n, err := strconv.ParseUint(string(bytes.TrimPrefix(word, []byte("0x"))), 16, 64)
	if err != nil {
		return 0
	}
	return n
}
