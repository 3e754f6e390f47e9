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

// InheritanceCache finds the open files that processes have inherited. Reading a process's
// descriptors takes some 3 µs each. So for a process with many descriptors the cache keeps those
// that may be inherited, and reads the others only once: a file that was opened after the process
// began is not inherited. The zero value keeps no such lists.
type InheritanceCache struct {
	// OpenFiles returns the open files of an inode that the daemon serves, with the time at which
	// each was opened. If it is nil, descriptors are read each time.
	OpenFiles func(File) []Descriptor

	lookups atomic.Uint64 // number of descriptors read

	mu sync.Mutex
	// by process ID: processes with many descriptors, and those that are being read
	processes map[uint32]*processFiles
	openers   map[uint32]*openerFiles // by process ID
	origins   map[File][]origin       // the lists are replaced, never changed
}

// processFiles are the open files that a process may have inherited.
type processFiles struct {
	startTick uint64 // when the process began, since process IDs are reused
	once      sync.Once
	files     map[File][]uint32 // descriptors by inode
	isPartial bool              // the process has more descriptors than these
}

// fewDescriptors is the greatest number of descriptors for which a process is read each time.
// maxProcesses is the number of processes in the cache. An inode with more than maxComparedFiles
// open files stays in the cache without a comparison with each.
const (
	maxComparedFiles = 32
	fewDescriptors   = 64
	maxProcesses     = 1024
)

// inheritedFiles returns the descriptors by which a process may have inherited open files. For a
// process with few descriptors these are all of them. many reports that they come from the cache,
// so that the caller has to check each one before it relies on it. The caller must not change the
// map.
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
		p.files = maps.Collect(maps.All(p.files)) // a map does not shrink
	})
	return p.files, p.isPartial
}

// isOtherOpenFile reports whether the descriptors that a process has of a file are surely not d. So
// a process that has opened the many files of another one for itself has none in the cache.
func (t *InheritanceCache) isOtherOpenFile(pid uint32, start uint64, fds []uint32, d Descriptor) bool {
	opener := d.holderProcess()
	if len(fds) != 1 || opener == 0 {
		return false
	}
	theirs := t.openerDescriptors(opener, d.File, start)
	return len(theirs) == 1 && !sameOpenFile(pid, fds[0], opener, theirs[0])
}

// entryOf returns the cache entry of a process. A new one is still to be filled in.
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

// forget removes a process from the cache.
func (t *InheritanceCache) forget(pid uint32, p *processFiles) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p == nil || t.processes[pid] == p {
		delete(t.processes, pid)
	}
}

// readFiles returns the descriptors of a process by inode.
func (t *InheritanceCache) readFiles(pid uint32) map[File][]uint32 {
	files := readDescriptors(pid)
	t.lookups.Add(uint64(countDescriptors(files)))
	return files
}

// countDescriptors returns the number of descriptors of all files.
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
	if err != nil { // the first thread has no descriptors once it has ended
		err = stat(liveThread(pid))
	}
	return err == nil && file == File{Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino}
}

// startMargin is greater than the rounding error of a process's start time plus the difference of
// the clocks.
const startMargin = 2 * clockTick

// startedBefore reports whether a process began, at start in clock ticks, before a file was opened.
// An opened of 0 means that the time is unknown; the answer is then false.
func startedBefore(start uint64, opened time.Duration) bool {
	return opened != 0 && time.Duration(start)*clockTick+startMargin < opened
}
