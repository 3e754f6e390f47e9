package fs

import (
	"container/list"
	"sync"
	"sync/atomic"

	"github.com/lockfs/lockfs/fs/internal/readcursor"
	"github.com/lockfs/lockfs/lockd/process"
)

// unreadFiles tracks the descriptors that were opened without a lock, and have neither read nor
// requested a lock yet. See unread_files_first_read.go.
//
// fstat(2) does not name its descriptor, so its reply may be meant for any that the caller's process
// has for the file. Such an event is recorded once, with its moment, and each descriptor later picks
// out those since its open. No request therefore costs more with the number of descriptors.
// unread_files_sizes.go has the methods that record sizes.
type unreadFiles struct {
	*core
	sizes *kernelSizes

	count        atomic.Int64 // length of files
	processCount atomic.Int64 // length of processes

	mu          sync.Mutex
	clock       moment
	caughtUpAt  moment // the host has applied everything that was committed before
	descriptors map[*handle]*unreadDescriptor
	files       map[uint64]*unreadFile    // by inode number
	processes   map[uint32]*unreadProcess // all those that the daemon cannot see count as process 0
}

// A moment orders the events in an unreadFiles. The zero value is before all of them.
type moment uint64

type unreadDescriptor struct {
	file          *unreadFile
	openedAt      moment
	atOpen        readcursor.Fingerprint
	isNonBlocking bool // opened with O_NONBLOCK

	doubtsKernelSize bool // see noteChangeDuringOpen

	// Its opener's process is looked up only when it is needed, because most descriptors are just
	// locked. Until then, it is in unreadFile.unsorted.
	unsorted *list.Element
	group    *unreadGroup

	ownSize   sizeReply // from a request that names the descriptor
	soughtAt  moment    // its first seek to the end, which goes by the size in the kernel
	ownReply  givenSize // unreadFile.ownReply at that seek
	unwatched *list.Element
	copyWatch copyWatch
}

type unreadFile struct {
	count     int       // of descriptors
	unsorted  list.List // of *handle
	unwatched list.List // of *handle; see watchForEmptyCopies

	// described lists the latest replies to any process, because it may have inherited a descriptor.
	described givenSizes
	// kernelSizes lists sizes that no reader was given, but that the kernel may use for a seek.
	kernelSizes givenSizes
	ownReply    givenSize // the latest reply to the daemon's own call
}

// unreadProcess is a process that has opened unread descriptors.
type unreadProcess struct {
	pid    uint32
	groups map[uint64]*unreadGroup // by inode number

	wroteAt  moment // to a file that it has an unread descriptor for
	syncedAt moment // with fsync(2) or a byte range
	lockedAt moment
	lock     *handle // the one that was granted at lockedAt
}

// unreadGroup is the unread descriptors that one process has opened for one file.
type unreadGroup struct {
	process   *unreadProcess
	openers   map[uint32]*unreadOpener // by thread
	openedAt  moment                   // the latest open
	stattedAt moment
	size      sizeReply // the latest to any thread
}

type unreadOpener struct {
	count int // of descriptors
	size  sizeReply
}

// next returns a new moment. The caller must hold mu.
func (t *unreadFiles) next() moment {
	t.clock++
	return t.clock
}

func (t *unreadFiles) now() moment {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.next()
}

func (t *unreadFiles) add(h *handle, value readcursor.Fingerprint, isNonBlocking bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.files == nil {
		t.descriptors = make(map[*handle]*unreadDescriptor)
		t.files = make(map[uint64]*unreadFile)
		t.processes = make(map[uint32]*unreadProcess)
	}
	file := t.files[h.ino]
	if file == nil {
		file = new(unreadFile)
		t.files[h.ino] = file
		t.count.Add(1)
	}
	file.count++
	t.descriptors[h] = &unreadDescriptor{
		file: file, openedAt: t.next(), atOpen: value, isNonBlocking: isNonBlocking,
		unsorted: file.unsorted.PushBack(h), unwatched: file.unwatched.PushBack(h),
	}
}

// joinGroup looks up the process of a descriptor, unless that is known. The caller must hold mu.
func (t *unreadFiles) joinGroup(h *handle) {
	d := t.descriptors[h]
	if d.group != nil {
		return
	}
	d.file.unsorted.Remove(d.unsorted)

	pid := process.Tgid(h.lock.Opener)
	p := t.processes[pid]
	if p == nil {
		p = &unreadProcess{pid: pid, groups: make(map[uint64]*unreadGroup)}
		t.processes[pid] = p
		t.processCount.Add(1)
	}
	g := p.groups[h.ino]
	if g == nil {
		g = &unreadGroup{process: p, openers: make(map[uint32]*unreadOpener)}
		p.groups[h.ino] = g
	}
	if g.openers[h.lock.Opener] == nil {
		g.openers[h.lock.Opener] = new(unreadOpener)
	}
	g.openers[h.lock.Opener].count++
	g.openedAt = max(g.openedAt, d.openedAt)
	d.group = g
}

// groupOf returns nil if a process has no group for a file. The caller must hold mu.
func (t *unreadFiles) groupOf(ino uint64, pid uint32) *unreadGroup {
	if p := t.processes[pid]; p != nil {
		return p.groups[ino]
	}
	return nil
}

// remove does nothing if the handle is not tracked.
func (t *unreadFiles) remove(h *handle) {
	if t.isEmpty() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	d := t.descriptors[h]
	if d == nil {
		return
	}
	delete(t.descriptors, h)
	d.ownSize.release()
	d.file.unsorted.Remove(d.unsorted) // these do nothing if it has left the list
	d.file.unwatched.Remove(d.unwatched)
	if d.group != nil {
		t.leaveGroup(h, d.group)
	}
	d.file.count--
	if d.file.count == 0 {
		delete(t.files, h.ino)
		t.count.Add(-1)
	}
}

func (t *unreadFiles) leaveGroup(h *handle, g *unreadGroup) {
	opener := g.openers[h.lock.Opener]
	opener.count--
	if opener.count == 0 {
		opener.size.release()
		delete(g.openers, h.lock.Opener)
	}
	if len(g.openers) == 0 {
		g.size.release()
		delete(g.process.groups, h.ino)
	}
	if len(g.process.groups) == 0 {
		delete(t.processes, g.process.pid)
		t.processCount.Add(-1)
	}
}

func (t *unreadFiles) isEmpty() bool { return t.count.Load() == 0 }

func (t *unreadFiles) has(ino uint64) bool {
	if t.isEmpty() {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.files[ino] != nil
}

// noteCaughtUp records the success of a linearizable read that began at the given moment.
func (t *unreadFiles) noteCaughtUp(began moment) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.caughtUpAt = max(t.caughtUpAt, began)
}

// needsCatchUp reports whether a handle's first read must wait for the leader.
func (t *unreadFiles) needsCatchUp(h *handle) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	d := t.descriptors[h]
	if d == nil {
		return true
	}
	// Programs that pass O_NONBLOCK only to guard against FIFOs go on to check the file's type.
	isExempt := d.isNonBlocking && !d.isStatted()
	return t.caughtUpAt < d.openedAt && !isExempt
}

// isStatted reports whether the descriptor's process has asked for the file's attributes.
func (d *unreadDescriptor) isStatted() bool {
	return d.soughtAt != 0 || (d.group != nil && d.group.stattedAt > d.openedAt)
}

// noteWrite records that a thread has written to a file.
func (t *unreadFiles) noteWrite(ino uint64, thread uint32) {
	pid := process.Tgid(thread)
	t.mu.Lock()
	defer t.mu.Unlock()
	if g := t.groupOf(ino, pid); g != nil {
		g.process.wroteAt = t.next()
	}
}

// noteSync records that a process has called fsync(2), or was granted a byte range.
func (t *unreadFiles) noteSync(pid uint32) {
	if t.processCount.Load() == 0 || pid == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.processes[pid]; p != nil {
		p.syncedAt = t.next()
	}
}

// noteGrant records that a handle of any mount has been granted a lock.
func (t *unreadFiles) noteGrant(h *handle) {
	if t.processCount.Load() == 0 {
		return
	}
	pid := t.host.ProcessOf(&h.lock, h.lock.Opener)
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.processes[pid]; p != nil && pid != 0 {
		p.lockedAt = t.next()
		p.lock = h
	}
}

// unwatched returns a file's descriptors for which watch has not been called.
func (t *unreadFiles) unwatched(ino uint64) (handles []*handle) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if file := t.files[ino]; file != nil {
		for e := file.unwatched.Front(); e != nil; e = e.Next() {
			handles = append(handles, e.Value.(*handle))
		}
	}
	return handles
}

// watch keeps the first copyWatch that it is given for a handle.
func (t *unreadFiles) watch(h *handle, w copyWatch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d := t.descriptors[h]; d != nil && !d.copyWatch.hasCounts {
		d.file.unwatched.Remove(d.unwatched)
		d.copyWatch = w
	}
}

func (t *unreadFiles) copyWatchOf(h *handle) copyWatch {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d := t.descriptors[h]; d != nil {
		return d.copyWatch
	}
	return copyWatch{}
}
