package process

import (
	"os"
	"runtime"
	"slices"
	"strconv"
)

// StatCall says why a thread is asking for a file's attributes.
type StatCall uint8

const (
	UnknownCall  StatCall = iota // the thread cannot be inspected, or is an io_uring(7) worker
	NoStat                       // the kernel needs them itself, for example to check permissions
	StatByPath                   // stat(2)
	StatOfReader                 // fstat(2) of a read-only descriptor, or a path relative to one
	StatOfWriter                 // fstat(2) of a descriptor that is open for writing
)

// statCalls lists the system call numbers of the stat(2) family, by architecture. See renameCalls
// for the caveat about 32-bit programs.
var statCalls = map[string][]uint64{
	"amd64": {4, 5, 6, 262, 332 /* 32-bit: */, 195, 196, 197, 300, 383},
	"arm64": {79, 80, 291 /* 32-bit: */, 195, 196, 197, 327, 397},
}

// StatCallOf inspects a thread that is waiting for the reply to a GETATTR, which does not name the
// descriptor of an fstat(2). The goroutine that reads the FUSE device must not call it.
func StatCallOf(tid uint32) StatCall {
	words := readCallerSyscall(tid)
	nr, first, _ := parseSystemCall(words)
	_, isOpen := parseOpenFlags(runtime.GOARCH, words)
	calls := statCalls[runtime.GOARCH]
	switch {
	case nr < 0 || calls == nil || isKernelWorker(words):
		return UnknownCall
	case isOpen || !slices.Contains(calls, uint64(nr)):
		return NoStat
	}

	// The link's permission bits show the descriptor's access mode. There is no such link if the
	// first argument is a path or AT_FDCWD.
	link, err := os.Lstat(processPath(tid, "/fd/"+strconv.FormatUint(first, 10)))
	switch {
	case err != nil:
		return StatByPath
	case link.Mode()&0o200 != 0:
		return StatOfWriter
	}
	return StatOfReader
}

// isKernelWorker reports whether the fields of /proc/TID/syscall are those of a thread that never
// runs in user space. It shows the system call that created it, with a program counter of 0.
func isKernelWorker(words [][]byte) bool { return parseHex(words[len(words)-1]) == 0 }
