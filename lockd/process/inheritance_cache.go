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
// about 3 µs, so the results are cached for processes that have many. A file that was opened after
// a process started cannot have been inherited, and is not cached. The zero value works, but caches
// no descriptors.
type InheritanceCache struct {
	// OpenFiles lists the open file descriptions of a file on one of the daemon's mounts, with the
	// time at which each was opened. The cache needs these times to decide what to keep. If
	// OpenFiles is nil, nothing is cached, and every query rereads the process's descriptors.
	OpenFiles func(File) []Descriptor

	lookups atomic.Uint64 // number of descriptors read

	mu sync.Mutex
	// processes holds the cached descriptors of each process, keyed by PID. An entry is created
	// before the descriptors are read, and is kept only if there are many of them.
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
	// maxComparedFiles limits the work of checking whether a descriptor might be inherited. If the
	// same file is open more times than this, the cache assumes that it might be.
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

// isOtherOpenFile reports whether a process is known to have opened d's inode separately, rather
// than sharing d. fds lists the process's descriptors for that inode.
//
// Judging by time alone, a process might have inherited any file that was open when it started.
// This check keeps such false candidates from filling the cache.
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

// readFiles returns a process's descriptors, grouped by inode. It increments t.lookups once for
// each descriptor.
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

// startMargin is the tolerance for comparing a process's start time with the time at which a file
// was opened. It covers both the rounding of the start time and the difference between the kernel's
// clock and ours.
const startMargin = 2 * clockTick

// startedBefore reports whether a process definitely started before a file was opened. The
// process's start time is in clock ticks. The result is false if the time of the open is 0, meaning
// unknown.
func startedBefore(start uint64, opened time.Duration) bool {
	return opened != 0 && time.Duration(start)*clockTick+startMargin < opened
}
