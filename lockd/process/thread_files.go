package process

import (
	"strings"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// threadFiles keeps one file in /proc/TID open for a few recent threads. A server's name and umask
// are read once for every key that it locks, and opening a file costs more than reading it.
//
// The contents are never cached, so they are right after execve(2), a renaming or umask(2). An open
// file belongs to a thread and not to its ID, so reading it fails once the ID has been reused.
type threadFiles struct {
	name string // with a leading slash

	// A reader takes the file out of its slot, so that nobody can close it during the read.
	slots [16]atomic.Pointer[threadFile]
}

type threadFile struct {
	tid uint32
	fd  uintptr
}

var (
	recentCommFiles   = threadFiles{name: "/comm"}
	recentStatusFiles = threadFiles{name: "/status"}
)

// readName returns the name of a thread, or "" if it has exited.
func readName(tid uint32) string {
	var buf [64]byte
	return strings.TrimSuffix(string(recentCommFiles.read(tid, buf[:])), "\n")
}

// read returns as much of a thread's file as fits into buf, or nothing if the thread has exited.
func (c *threadFiles) read(tid uint32, buf []byte) []byte {
	slot := &c.slots[tid%uint32(len(c.slots))]
	file := slot.Swap(nil)
	n, ok := file.read(tid, buf)
	if !ok {
		file.close()
		file = c.open(tid)
		n, _ = file.read(tid, buf)
	}
	displaced := slot.Swap(file)
	displaced.close()
	return buf[:n]
}

// open returns nil if the thread has exited. The methods of threadFile accept nil.
func (c *threadFiles) open(tid uint32) *threadFile {
	var path pathBuffer
	fd, err := rawOpen(unix.AT_FDCWD, path.format(tid, c.name))
	if err != nil {
		return nil
	}
	return &threadFile{tid: tid, fd: fd}
}

// read fails unless the file belongs to the thread that currently has the given ID.
func (f *threadFile) read(tid uint32, buf []byte) (n int, ok bool) {
	if f == nil || f.tid != tid {
		return 0, false
	}
	n, err := unix.Pread(int(f.fd), buf, 0)
	if err != nil {
		return 0, false
	}
	return n, true
}

func (f *threadFile) close() {
	if f != nil {
		rawClose(f.fd)
	}
}
