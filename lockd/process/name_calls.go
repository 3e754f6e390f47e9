package process

import (
	"bytes"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// mkdirCalls lists the system calls that create a directory. For each architecture, it maps the
// call's number to the index of its path argument. It omits those of 32-bit programs.
var mkdirCalls = map[string]map[uint64]int{
	"amd64": {83: 0, 258: 1},
	"arm64": {34: 1},
}

// A Creation is a call of mkdir(2), or of open(2) with O_CREAT, in which a thread is waiting for
// this daemon. The goroutine that reads the FUSE device must not inspect it.
type Creation struct {
	tid         uint32
	dirFD       int32
	pathAddress uint64
}

// CreationOf returns false unless a thread is known to be creating a name.
func CreationOf(tid uint32) (Creation, bool) {
	if tid == 0 {
		return Creation{}, false
	}
	words := readCallerSyscall(tid)
	pathIndex, isCreating := findCreatedPath(runtime.GOARCH, words)
	if !isCreating {
		return Creation{}, false
	}
	c := Creation{tid: tid, dirFD: unix.AT_FDCWD, pathAddress: parseHex(words[1+pathIndex])}
	if pathIndex > 0 {
		c.dirFD = int32(parseHex(words[1]))
	}
	return c, true
}

// findCreatedPath returns the index of the path argument, if the fields of /proc/TID/syscall are
// those of a Creation.
func findCreatedPath(arch string, words [][]byte) (index int, isCreating bool) {
	if len(words) < 7 || isKernelWorker(words) {
		return 0, false
	}
	nr, _, _ := parseSystemCall(words)
	if flags, isOpen := parseOpenFlags(arch, words); isOpen {
		// The path precedes the flags, and is the first argument of creat(2).
		return max(openCalls[arch][uint64(nr)]-1, 0), flags&unix.O_CREAT != 0
	}
	index, isCreating = mkdirCalls[arch][uint64(nr)]
	return index, isCreating
}

// IsOf reports whether the call is known to create the given path, which must be absolute and
// clean. It is false if the call reaches that path through a symbolic link or "..".
func (c Creation) IsOf(path string) bool {
	memory, err := unix.Open(processPath(c.tid, "/mem"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(memory)

	const slack = 64 // for needless slashes and dots
	buf := make([]byte, len(path)+slack)
	n, err := unix.Pread(memory, buf, int64(c.pathAddress))
	if err != nil {
		return false
	}
	text, _, isWhole := bytes.Cut(buf[:n], []byte{0})
	argument := string(text)
	if !isWhole || slices.Contains(strings.Split(argument, "/"), "..") {
		return false
	}
	if filepath.IsAbs(argument) {
		return filepath.Clean(argument) == path
	}

	link := "/cwd"
	if c.dirFD != unix.AT_FDCWD {
		link = "/fd/" + strconv.Itoa(int(c.dirFD))
	}
	dir, err := os.Readlink(processPath(c.tid, link))
	return err == nil && filepath.Join(dir, argument) == path
}

// IsAskingForSizeOrTimes reports whether a thread is known to be in a statx(2) that names its file
// by a path, and asks for the size or for a time that changes with the contents. The goroutine that
// reads the FUSE device must not call it.
func IsAskingForSizeOrTimes(tid uint32) bool {
	words := readCallerSyscall(tid)
	nr, _, _ := parseSystemCall(words)
	if nr != unix.SYS_STATX || len(words) < 7 || isKernelWorker(words) {
		return false
	}
	flags, mask := parseHex(words[3]), parseHex(words[4])
	return flags&unix.AT_EMPTY_PATH == 0 && mask&(unix.STATX_SIZE|unix.STATX_MTIME|unix.STATX_CTIME) != 0
}
