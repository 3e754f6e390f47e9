package process

import (
	"strconv"

	"golang.org/x/sys/unix"
)

const pfIOWorker = 0x10 // PF_IO_WORKER, include/linux/sched.h

// IsRingWorker reports whether a thread is one that the kernel has started for io_uring(7). The
// goroutine that reads the FUSE device must not call it.
func IsRingWorker(tid uint32) bool {
	var st stat
	return st.read(tid) == nil && st.flags&pfIOWorker != 0
}

// PositionsIn returns the file position of each descriptor that a thread has for a file. The
// goroutine that reads the FUSE device must not call it.
func PositionsIn(tid uint32, file File) (positions []uint64) {
	for _, fd := range descriptorsOf(Tgid(tid), file) {
		info, _ := ReadFileAt(unix.AT_FDCWD, processPath(tid, "/fdinfo/"+strconv.FormatUint(uint64(fd), 10))) // empty if closed
		line, _ := FindField(info, "pos:")
		word, _ := nextWord(line)
		if position, ok := parseNumber(word); ok {
			positions = append(positions, position)
		}
	}
	return positions
}
