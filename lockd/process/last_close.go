package process

import (
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Remaining says who still has an open file after a process has closed one of its descriptors.
type Remaining uint8

const (
	UnknownRemain Remaining = iota // nobody was found, but some process could not be inspected
	NobodyRemains                  // it was the last close
	CloserRemains                  // the closing process has, or may have, another descriptor
	OthersRemain
	// BystandersRemain means that only new children have the file, with close-on-exec set. Such a
	// child is normally about to run another program, and was not meant to get the file.
	BystandersRemain
)

// CloseTracker recognizes the last close of a file that is open for writing, while close(2) is still
// waiting for the reply to its FLUSH. The kernel tells only afterwards, with RELEASE.
//
// It does not search the whole host. A process gets a descriptor from its parent, and cannot give one
// up without a FLUSH. So it is enough to look at the children of each process that closes, and to
// remember those that have the file. A process that was sent the descriptor through a socket is
// unknown until it closes a copy.
//
// The zero value is ready to use.
type CloseTracker struct {
	// mu is held throughout a search, which therefore keeps every other close waiting. A search can
	// wait for a process in execve(2), so such a process must never wait for mu.
	mu      sync.Mutex
	sharers []uint32
}

// NoteClose inspects the processes that may share d, while the given thread is closing it. d.Opener
// must be a process ID. The goroutine that reads the FUSE device must not call NoteClose.
func (t *CloseTracker) NoteClose(thread uint32, d Descriptor) Remaining {
	closer := Tgid(thread)
	if closer == 0 {
		return UnknownRemain
	}
	if isInExec(thread) {
		return CloserRemains // inspecting it would wait for this very close
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	s := sharerSearch{Descriptor: d, tracker: t, visited: []uint32{closer}}
	if !IsExiting(thread) && s.readAccess(thread) != noAccess {
		t.add(closer)
		return CloserRemains
	}
	t.remove(closer)

	s.visitChildren(closer)
	for _, pid := range append([]uint32{d.Opener}, t.sharers...) {
		if !s.hasFound {
			s.visit(pid, true)
		}
	}
	s.visitAncestors(closer)

	switch {
	case s.hasFound:
		return OthersRemain
	case s.hasBystanders:
		return BystandersRemain
	case s.isIncomplete:
		return UnknownRemain
	}
	return NobodyRemains
}

// Export returns the processes that are known to have the file, for a reload.
func (t *CloseTracker) Export() []uint32 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.sharers)
}

// Import restores the result of Export.
func (t *CloseTracker) Import(sharers []uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sharers = sharers
}

func (t *CloseTracker) add(pid uint32) {
	if !slices.Contains(t.sharers, pid) {
		t.sharers = append(t.sharers, pid)
	}
}

func (t *CloseTracker) remove(pid uint32) {
	t.sharers = slices.DeleteFunc(t.sharers, func(other uint32) bool { return other == pid })
}

// These limits keep a search within a few milliseconds. One that reaches them is incomplete.
const (
	maxSearchedThreads  = 128  // of one process
	maxSearchedChildren = 256  // in all
	descriptorListSize  = 8192 // bytes of directory entries, enough for about 340 descriptors
)

// maxDeathTime bounds the wait for a process that is being killed.
const maxDeathTime = time.Second

// A sharerSearch looks for the processes that have an open file.
type sharerSearch struct {
	Descriptor
	tracker    *CloseTracker
	visited    []uint32
	childCount int

	hasFound      bool
	hasBystanders bool
	isIncomplete  bool
}

// visit inspects a process, and its descendants unless it has the file itself. If it has, they are
// inspected when it closes.
func (s *sharerSearch) visit(pid uint32, isKnown bool) {
	if slices.Contains(s.visited, pid) {
		return
	}
	s.visited = append(s.visited, pid)

	// The process may move its descriptor to another number while the list is read. It can do that
	// only once, because its close then waits for this search.
	access := s.readAccess(liveThread(pid))
	if access == noAccess {
		access = s.readAccess(liveThread(pid))
	}

	switch {
	case access == accessUntilExec && !isKnown:
		s.hasBystanders = true
	case access != noAccess, !awaitDeath(pid):
		s.hasFound = true
		s.tracker.add(pid)
	default:
		s.tracker.remove(pid)
		s.visitChildren(pid)
	}
}

func (s *sharerSearch) visitChildren(pid uint32) {
	threads, _ := ReadNumbersAt(unix.AT_FDCWD, processPath(pid, "/task")) // none if it has exited
	if len(threads) > maxSearchedThreads || !canListChildren() {
		s.isIncomplete = true
		return
	}
	for _, child := range slices.Backward(childrenOf(pid)) { // the newest first
		s.childCount++
		if s.childCount > maxSearchedChildren {
			s.isIncomplete = true
			return
		}
		if MayHaveStartedSince(child, s.Opened) {
			s.visit(child, false)
		}
	}
}

// visitAncestors finds a sharer that has lost its parent without a search, for example before the
// first write.
func (s *sharerSearch) visitAncestors(pid uint32) {
	for range maxLineage {
		if s.hasFound || pid == s.Opener {
			return
		}
		pid = Parent(pid)
		if !MayHaveStartedSince(pid, s.Opened) {
			return
		}
		s.visit(pid, true)
	}
}

// writeAccess says whether a process can write to a file through one of its descriptors.
type writeAccess uint8

const (
	noAccess writeAccess = iota
	accessUntilExec
	lastingAccess
)

// readAccess inspects a thread's descriptors. It cannot tell two opens of one file apart, but only
// one of them has the write lock.
func (s *sharerSearch) readAccess(thread uint32) writeAccess {
	dir, err := unix.Open(processPath(thread, "/fd"), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		s.isIncomplete = s.isIncomplete || hasMemory(thread)
		return noAccess
	}
	defer unix.Close(dir)

	var list [descriptorListSize]byte
	n, _ := unix.ReadDirent(dir, list[:]) // fails if the thread has exited
	access := noAccess
	for _, fd := range appendNumbers(nil, list[:max(n, 0)]) {
		access = max(access, s.readAccessThrough(thread, dir, strconv.FormatUint(uint64(fd), 10)))
		if access == lastingAccess {
			return access
		}
	}
	if n, _ := unix.ReadDirent(dir, list[:]); n > 0 {
		s.isIncomplete = true
	}
	return access
}

// readAccessThrough inspects one descriptor. dir is the thread's list of them in /proc.
func (s *sharerSearch) readAccessThrough(thread uint32, dir int, fd string) writeAccess {
	var st unix.Statx_t
	if err := unix.Statx(dir, fd, unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st); err != nil {
		s.isIncomplete = s.isIncomplete || (err == unix.EACCES && hasMemory(thread))
		return noAccess
	}
	if s.File != (File{Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino}) {
		return noAccess
	}

	info, _ := ReadFileAt(unix.AT_FDCWD, processPath(thread, "/fdinfo/"+fd)) // empty if it was closed
	line, _ := FindField(info, "flags:")
	word, _ := nextWord(line)
	flags, _ := strconv.ParseUint(string(word), 8, 32)
	switch {
	case flags&unix.O_ACCMODE == unix.O_RDONLY:
		return noAccess
	case flags&unix.O_CLOEXEC != 0:
		return accessUntilExec
	}
	return lastingAccess
}

// awaitDeath waits until a process that is being killed has closed its descriptors, and returns false
// if that takes too long. They vanish from /proc before their FLUSH reports the kill. It does not wait
// for a process that is alive, or dying of SIGPIPE.
func awaitDeath(pid uint32) bool {
	if signal := FatalSignalOf(pid); signal == 0 || signal == syscall.SIGPIPE {
		return true
	}
	for began := time.Now(); time.Since(began) < maxDeathTime; time.Sleep(sleepPoll) {
		threads, _ := ReadNumbersAt(unix.AT_FDCWD, processPath(pid, "/task")) // none if it is gone
		if len(threads) <= 1 && hasExited(pid) {
			return true
		}
	}
	return false
}

// isInExec reports whether a thread is in the part of execve(2) that closes descriptors. Its new
// address space has no code yet. Unlike most of /proc, statm can be read during that time.
func isInExec(thread uint32) bool {
	const sizeField, codeField = 0, 3
	text, _ := ReadFileAt(unix.AT_FDCWD, processPath(thread, "/statm")) // empty if it has exited
	pages := ParseNumbers(text)
	return len(pages) > codeField && pages[sizeField] != 0 && pages[codeField] == 0
}

// canListChildren reports whether the kernel was built with CONFIG_PROC_CHILDREN.
var canListChildren = sync.OnceValue(func() bool { return unix.Access("/proc/thread-self/children", unix.F_OK) == nil })
