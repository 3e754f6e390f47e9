package process

import (
	"bytes"
	"strconv"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// pathBuffer holds a NUL-terminated /proc path on the caller's stack, to avoid allocation.
type pathBuffer [48]byte

// format builds the path of a file in /proc/TID, and returns it as a C string that points into p.
// The name must start with a slash and be at most 20 bytes long.
func (p *pathBuffer) format(tid uint32, name string) *byte {
	path := strconv.AppendUint(append(p[:0], "/proc/"...), uint64(tid), 10)
	p[len(path)+copy(p[len(path):], name)] = 0
	return &p[0]
}

// formatStat writes the path "/proc/TID/task/TID/stat" into the buffer, and returns it as a C
// string. The shorter /proc/TID/stat is avoided because the kernel sums the times of all the
// process's threads for it, at a cost proportional to their number.
func (p *pathBuffer) formatStat(tid uint32) *byte {
	path := strconv.AppendUint(append(p[:0], "/proc/"...), uint64(tid), 10)
	path = strconv.AppendUint(append(path, "/task/"...), uint64(tid), 10)
	copy(p[len(path):], "/stat\x00")
	return &p[0]
}

// threadPath returns "/proc/TGID/task/TID" followed by file.
func threadPath(tgid, tid uint32, file string) string {
	return "/proc/" + strconv.FormatUint(uint64(tgid), 10) + "/task/" + strconv.FormatUint(uint64(tid), 10) + file
}

// readFile reads a small /proc file into buf with a single read(2), without allocating. The read
// must not be a raw system call, because it can block: reading the stat file waits while the
// process is in execve(2), which may itself be waiting for this daemon to close a descriptor. A raw
// call would keep its Go processor all that time, and the next garbage collection would stall all
// goroutines.
func readFile(path *byte, buf []byte) (int, error) {
	fd, err := rawOpen(unix.AT_FDCWD, path)
	if err != nil {
		return 0, err
	}
	n, _, errno := syscall.Syscall(syscall.SYS_READ, fd, uintptr(unsafe.Pointer(&buf[0])), uintptr(len(buf)))
	rawClose(fd)
	if errno != 0 {
		return 0, errorOf(errno)
	}
	return int(n), nil
}

// ReadFileAt reads a whole file in /proc or in a cgroup. A relative name is resolved in the open
// directory dir. After an error, it returns what it has read so far. If the file is missing, the
// error is [ErrGone].
func ReadFileAt(dir int, name string) ([]byte, error) {
	path := append([]byte(name), 0)
	return readAll(dir, &path[0], make([]byte, 2048))
}

// readAll implements ReadFileAt, allocating only if the file does not fit in buf. Reading from
// /proc may block, and a raw system call that blocks would stall garbage collection, so readAll
// reads with syscall.Syscall.
func readAll(dir int, path *byte, buf []byte) ([]byte, error) {
	fd, err := rawOpen(dir, path)
	if err != nil {
		return nil, err
	}
	defer rawClose(fd)
	got := 0
	for {
		if got == len(buf) {
			buf = append(buf, make([]byte, len(buf))...)
		}
		n, _, errno := syscall.Syscall(syscall.SYS_READ, fd, uintptr(unsafe.Pointer(&buf[got])), uintptr(len(buf)-got))
		if errno == syscall.EINTR {
			continue
		}
		if errno != 0 {
			return buf[:got], errorOf(errno)
		}
		if n == 0 {
			return buf[:got], nil
		}
		got += int(n)
	}
}

// rawOpen opens a file in /proc for reading.
func rawOpen(dir int, path *byte) (uintptr, error) {
	fd, _, errno := syscall.RawSyscall6(syscall.SYS_OPENAT, uintptr(dir), uintptr(unsafe.Pointer(path)),
		syscall.O_RDONLY|syscall.O_CLOEXEC, 0, 0, 0)
	if errno != 0 {
		return 0, errorOf(errno)
	}
	return fd, nil
}

// rawClose closes a file in /proc. Closing cannot fail, because nothing was written.
func rawClose(fd uintptr) { _, _, _ = syscall.RawSyscall(syscall.SYS_CLOSE, fd, 0, 0) }

// errorOf maps the errors that indicate a missing process to ErrGone, and returns others unchanged.
func errorOf(errno syscall.Errno) error {
	if errno == syscall.ENOENT || errno == syscall.ESRCH {
		return ErrGone
	}
	return errno
}

// ReadNumbersAt lists a directory in /proc and returns its numeric entry names, such as PIDs or
// descriptor numbers. A relative name is resolved in the open directory dir.
func ReadNumbersAt(dir int, name string) ([]uint32, error) {
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	return readDirNumbers(fd)
}

// readDirNumbers reads the rest of an open directory and returns its numeric entry names.
func readDirNumbers(fd int) ([]uint32, error) {
	var numbers []uint32
	buf := make([]byte, 8192)
	for {
		n, err := unix.ReadDirent(fd, buf)
		if err == unix.EINTR {
			continue
		}
		if err != nil {
			return nil, err
		}
		if n <= 0 {
			return numbers, nil
		}
		numbers = appendNumbers(numbers, buf[:n])
	}
}

// appendNumbers parses a block of directory entries (struct linux_dirent64), and appends their
// numeric names to the slice. It skips all other names.
func appendNumbers(numbers []uint32, block []byte) []uint32 {
	const nameOffset = 19
	for len(block) > nameOffset {
		size := int(block[16]) | int(block[17])<<8
		if size <= nameOffset || size > len(block) {
			return numbers
		}
		name := block[nameOffset:size]
		if n, ok := parseNumber(name); ok && name[0] != '-' {
			numbers = append(numbers, uint32(n))
		}
		block = block[size:]
	}
	return numbers
}

// readStatusField returns the first number on the line of /proc/TID/status that has the given name.
func readStatusField(tid uint32, name string) (uint32, error) {
	var path pathBuffer
	var buf [4096]byte
	text, err := readAll(unix.AT_FDCWD, path.format(tid, "/status"), buf[:])
	if err != nil {
		return 0, err
	}
	line, _ := FindField(text, name)
	word, _ := nextWord(line)
	n, _ := parseNumber(word)
	return uint32(n), nil
}

// FindField returns the rest of the line that starts with name, such as "Tgid:".
func FindField(text []byte, name string) ([]byte, bool) {
	for len(text) > 0 {
		line := text
		if i := bytes.IndexByte(text, '\n'); i >= 0 {
			line, text = text[:i], text[i+1:]
		} else {
			text = nil
		}
		if len(line) >= len(name) && string(line[:len(name)]) == name {
			return line[len(name):], true
		}
	}
	return nil, false
}

// ParseNumbers parses a whitespace-separated list of decimal numbers.
func ParseNumbers(text []byte) (numbers []uint32) {
	for word, rest := nextWord(text); len(word) > 0; word, rest = nextWord(rest) {
		if n, ok := parseNumber(word); ok {
			numbers = append(numbers, uint32(n))
		}
	}
	return numbers
}

// nextWord splits off the first whitespace-separated word of line.
func nextWord(line []byte) (word, rest []byte) {
	i := 0
	for i < len(line) && isBlank(line[i]) {
		i++
	}
	j := i
	for j < len(line) && !isBlank(line[j]) {
		j++
	}
	return line[i:j], line[j:]
}

func isBlank(c byte) bool { return c == ' ' || c == '\t' || c == '\n' }

// parseNumber parses a decimal number. It skips a sign and stops at the first byte that is not a
// digit.
func parseNumber(word []byte) (uint64, bool) {
	if len(word) > 0 && word[0] == '-' {
		word = word[1:]
	}
	var n uint64
	i := 0
	for ; i < len(word) && word[i] >= '0' && word[i] <= '9'; i++ {
		n = n*10 + uint64(word[i]-'0')
	}
	return n, i > 0
}
