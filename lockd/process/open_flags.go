package process

import (
	"bytes"
	"os"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"
)

// openCalls lists the system calls that open a file. For each architecture, it maps the call's
// number to the index of its flags argument.
var openCalls = map[string]map[uint64]int{
	// the last three belong to 32-bit programs
	"amd64": {2: 1, 85: creat, 257: 2, 5: 1, 8: creat, 295: 2},
	"arm64": {56: 2, 5: 1, 8: creat, 322: 2},
}

// creat is a sentinel in openCalls, which otherwise holds the position of a system call's flags
// argument. It marks creat(2), which has no such argument.
const creat = -1

// lowestAddress is the lowest valid pointer in a process. It is used to tell system calls apart:
// the 32-bit open(2) and creat(2) have the same system call numbers as fstat(2) and lseek(2) on
// amd64. If a call's first argument is below lowestAddress, it is a descriptor and not a path, so
// the call is not opening a file.
const lowestAddress = 1 << 16

// OpenFlags returns the flags of the open(2) call that a thread is in. The kernel does not pass
// them to the file system when it looks up a name or creates a file. The second result is false in
// these cases:
//
//   - The thread is in another system call. That includes openat2(2), whose flags are in memory.
//   - The thread is not in any system call, for example because it is an io_uring(7) worker.
//   - The daemon lacks permission to inspect the thread.
func OpenFlags(tid uint32) (flags int, known bool) {
	if tid == 0 {
		return 0, false
	}
	return parseOpenFlags(runtime.GOARCH, readCallerSyscall(tid))
}

// parseOpenFlags extracts the open(2) flags from the fields of /proc/TID/syscall, which start with
// the system call number and six arguments. The second result is false if the thread is not in a
// recognized call that opens a file.
func parseOpenFlags(arch string, words [][]byte) (flags int, known bool) {
	if len(words) < 7 {
		return 0, false
	}
	nr, ok := parseNumber(words[0])
	if !ok {
		return 0, false
	}
	at, ok := openCalls[arch][nr]
	switch {
	case !ok, at <= 1 && parseHex(words[1]) < lowestAddress:
		return 0, false
	case at == creat:
		return unix.O_CREAT | unix.O_WRONLY | unix.O_TRUNC, true
	}
	return int(uint32(parseHex(words[1+at]))), true
}

// renameCalls lists the system call numbers of the rename(2) family, by architecture. 32-bit and
// 64-bit programs use different numbers, and /proc does not say which kind a thread is running.
// This table and lookupCalls therefore omit any number that could also mean a different path
// operation.
var renameCalls = map[string][]uint64{
	"amd64": {82, 264, 316 /* 32-bit: */, 38, 302, 353},
	"arm64": {38, 276 /* 32-bit: */, 329, 382},
}

// IsInRename reports whether a thread is in rename(2). The second result is false if the thread
// cannot be inspected. The goroutine that reads the FUSE device must not call it.
func IsInRename(tid uint32) (isInRename, known bool) {
	if tid == 0 {
		return false, false
	}
	words := readCallerSyscall(tid)
	nr, _, _ := parseSystemCall(words)
	// An io_uring(7) worker has no program counter, and its other fields are stale.
	if nr >= 0 && parseHex(words[len(words)-1]) != 0 {
		return slices.Contains(renameCalls[runtime.GOARCH], uint64(nr)), true
	}
	stack, _ := os.ReadFile(processPath(tid, "/stack")) // only root can read it
	return bytes.Contains(stack, []byte("renameat")), len(stack) > 0
}

// lookupCalls lists, by architecture, the system calls that look up a path without modifying
// anything: the stat(2), access(2) and readlink(2) families, chdir(2), execve(2) and
// inotify_add_watch(2).
var lookupCalls = map[string][]uint64{
	"amd64": {4, 6, 262, 332, 21, 269, 439, 89, 267, 80, 59, 254 /* 32-bit: */, 195, 196, 300, 383, 33, 307, 305, 12, 11, 292},
	"arm64": {79, 291, 48, 439, 78, 49, 221, 27 /* 32-bit: */, 195, 196, 327, 397, 334, 85, 332, 12, 11, 317},
}

// IsInLookupOnly reports whether a thread is known to be in a system call that only looks up a
// path. Such a call holds no kernel directory lock while it checks permissions, so it can safely
// wait for a cache invalidation there.
func IsInLookupOnly(tid uint32) bool {
	return tid != 0 && isLookupOnlyCall(runtime.GOARCH, readCallerSyscall(tid))
}

func isLookupOnlyCall(arch string, words [][]byte) bool {
	if flags, known := parseOpenFlags(arch, words); known {
		return flags&(unix.O_CREAT|unix.O_TRUNC) == 0
	}
	nr, _, _ := parseSystemCall(words)
	return slices.Contains(lookupCalls[arch], uint64(nr))
}
