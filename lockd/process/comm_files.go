package process

import (
	"strings"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// commFiles keeps /proc/TID/comm open for a few recent threads. A server's name is read once for
// every key that it locks, and opening the file costs several times as much as reading it.
//
// The name itself is never cached, so it is right after execve(2) or a renaming. An open file
// belongs to a thread and not to its ID, so reading it fails once the ID has been reused.
type commFiles struct {
	// A reader takes the file out of its slot, so that nobody can close it during the read.
	slots [16]atomic.Pointer[commFile]
}

type commFile struct {
	tid uint32
	fd  uintptr
}

var recentCommFiles commFiles

// readName returns the name of a thread, or "" if it has exited.
func (c *commFiles) readName(tid uint32) string {
	slot := &c.slots[tid%uint32(len(c.slots))]
	file := slot.Swap(nil)
	name, ok := file.readName(tid)
	if !ok {
		file.close()
		file = openCommFile(tid)
		name, _ = file.readName(tid)
	}
	displaced := slot.Swap(file)
	displaced.close()
	return name
}

// openCommFile returns nil if the thread has exited. The methods of commFile accept nil.
func openCommFile(tid uint32) *commFile {
	var path pathBuffer
	fd, err := rawOpen(unix.AT_FDCWD, path.format(tid, "/comm"))
	if err != nil {
		return nil
	}
	return &commFile{tid: tid, fd: fd}
}

// readName fails unless the file belongs to the thread that currently has the given ID.
func (f *commFile) readName(tid uint32) (name string, ok bool) {
	if f == nil || f.tid != tid {
		return "", false
	}
	var buf [64]byte
	n, err := unix.Pread(int(f.fd), buf[:], 0)
	if err != nil {
		return "", false
	}
	return strings.TrimSuffix(string(buf[:n]), "\n"), true
}

func (f *commFile) close() {
	if f != nil {
		rawClose(f.fd)
	}
}
