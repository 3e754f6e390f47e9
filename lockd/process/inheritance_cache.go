package process

import (
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// InheritanceCache finds the open files that processes have inherited. Reading a descriptor costs
// about 3 µs, so if a process has many, the cache reads them once and keeps only those that may be
// inherited. A file that was opened after the process started cannot have been inherited. The zero
// value works, but caches no descriptors.
type InheritanceCache struct {
	// OpenFiles returns the open files of an inode that the daemon serves, including when each was
	// opened. If it is nil, descriptors are reread on every call.
	OpenFiles func(File) []Descriptor

	lookups atomic.Uint64 // number of descriptors read

	mu sync.Mutex
	// by process ID: processes with many descriptors, and those that are being read
	processes map[uint32]*processFiles
	openers   map[uint32]*openerFiles // by process ID
	origins   map[File][]origin       // see former_parents.go; the slices are immutable
}

// processFiles are the open files that a process may have inherited.
type processFiles struct {
	startTick uint64 // when the process started, to detect PID reuse
	once      sync.Once
	files     map[File][]uint32 // descriptors by inode
	isPartial bool              // files omits the descriptors that cannot be inherited
}

const (
	// maxComparedFiles limits how many open files of one inode a process's descriptors are compared
	// with. If the inode has more, the descriptors are simply cached as possibly inherited.
	maxComparedFiles = 32
	// A process with at most this many descriptors is not cached, but reread every time.
	fewDescriptors = 64
	// The cache is cleared when it holds this many processes.
	maxProcesses = 1024
)

// inheritedFiles returns the descriptors that a process may have inherited. If the process has few
// descriptors, it returns all of them. Otherwise it returns descriptors from the cache, and its
// second result is true. Cached descriptors may be stale, so the caller must verify each one before
// relying on it. The caller must not modify the map.
func (t *InheritanceCache) inheritedFiles(pid uint32, start uint64) (files map[File][]uint32, many bool) {
	if t.OpenFiles == nil {
		return t.readFiles(pid), false
	}

	p := t.entryOf(pid, start)
	p.once.Do(func() {
		p.files = t.readFiles(pid)
		if countDescriptors(p.files) <= fewDescriptors {
			t.forget(pid, p)
			return
		}

		p.isPartial = true
		maps.DeleteFunc(p.files, func(file File, fds []uint32) bool {
			others := t.OpenFiles(file)
			return !slices.ContainsFunc(others, func(d Descriptor) bool {
				return !startedBefore(start, d.Opened) && (len(others) > maxComparedFiles || !t.isOtherOpenFile(pid, start, fds, d))
			})
		})
		p.files = maps.Collect(maps.All(p.files)) // copy, because a map never shrinks
	})
	return p.files, p.isPartial
}

// isOtherOpenFile reports whether it is certain that none of a process's descriptors fds is the
// open file d, although they refer to the same inode. Without this check, two processes that have
// independently opened the same files would fill the cache with descriptors that were never
// inherited.
func (t *InheritanceCache) isOtherOpenFile(pid uint32, start uint64, fds []uint32, d Descriptor) bool {
	opener := d.holderProcess()
	if len(fds) != 1 || opener == 0 {
		return false
	}
	theirs := t.openerDescriptors(opener, d.File, start)
	return len(theirs) == 1 && !sameOpenFile(pid, fds[0], opener, theirs[0])
}

// entryOf returns a process's cache entry, creating an empty one if necessary.
func (t *InheritanceCache) entryOf(pid uint32, start uint64) *processFiles {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.processes[pid]; p != nil && p.startTick == start {
		return p
	}
	if t.processes == nil || len(t.processes) >= maxProcesses {
		t.processes = make(map[uint32]*processFiles)
	}
	p := &processFiles{startTick: start}
	t.processes[pid] = p
	return p
}

// forget removes pid's cache entry if it is p, or unconditionally if p is nil.
func (t *InheritanceCache) forget(pid uint32, p *processFiles) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p == nil || t.processes[pid] == p {
		delete(t.processes, pid)
	}
}

// readFiles reads a process's descriptors, grouped by inode, and adds their number to t.lookups.
func (t *InheritanceCache) readFiles(pid uint32) map[File][]uint32 {
	files := readDescriptors(pid)
	t.lookups.Add(uint64(countDescriptors(files)))
	return files
}

func countDescriptors(files map[File][]uint32) (n int) {
	for _, fds := range files {
		n += len(fds)
	}
	return n
}

// stillRefersTo reports whether a descriptor of a process still has the file open.
func (t *InheritanceCache) stillRefersTo(pid, fd uint32, file File) bool {
	t.lookups.Add(1)
	var st unix.Statx_t
	stat := func(thread uint32) error {
		path := "/proc/" + strconv.FormatUint(uint64(thread), 10) + "/fd/" + strconv.FormatUint(uint64(fd), 10)
		return unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st)
	}
	err := stat(pid)
	if err != nil { // the main thread has no descriptors once it has exited
		err = stat(liveThread(pid))
	}
	return err == nil && file == File{Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino}
}

// startMargin exceeds the rounding error of a process's start time plus the difference between the
// kernel's clock and ours.
const startMargin = 2 * clockTick

// startedBefore reports whether a process definitely started before a file was opened. The
// process's start time is in clock ticks. It returns false if opened is 0, which means that the
// time is unknown.
func startedBefore(start uint64, opened time.Duration) bool {
	return opened != 0 && time.Duration(start)*clockTick+startMargin < opened
}
