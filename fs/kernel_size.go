package fs

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/fusemount"
	"github.com/lockfs/lockfs/fs/internal/pause"
	"github.com/lockfs/lockfs/fs/internal/thread"
	"github.com/lockfs/lockfs/lockd/state"
)

// The kernel keeps one size of each file, for all processes. lseek(2) to the end, the offset after
// an append, sendfile(2), splice(2), copy_file_range(2) and mappings use it, mostly without asking.
// This file keeps it right in two cases: while a handle has uncommitted writes (writingHandles),
// and after the value was changed on another host or through another mount (staleSizes).

// writingHandles are the handles with uncommitted writes, by resource. There is at most one for
// each resource, since only one lock permits writing. While it writes, the kernel's size of the
// file must be that of the uncommitted value: the kernel puts the next append there.
type writingHandles struct {
	count   atomic.Int64
	mu      sync.Mutex
	handles map[uint64]*handle
}

// add notes that a handle has a draft, or is about to begin one.
func (w *writingHandles) add(h *handle) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.handles == nil {
		w.handles = make(map[uint64]*handle)
	}
	w.handles[h.ino] = h
	w.count.Store(int64(len(w.handles)))
}

// remove notes that a handle has no draft.
func (w *writingHandles) remove(h *handle) {
	if w.count.Load() == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.handles[h.ino] == h {
		delete(w.handles, h.ino)
		w.count.Store(int64(len(w.handles)))
	}
}

// get returns the handle that writes to a resource, or nil.
func (w *writingHandles) get(ino uint64) *handle {
	if w.count.Load() == 0 {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.handles[ino]
}

// sizeOf returns the size that the kernel must have of a file. If it is that of an uncommitted
// value, the kernel must not keep it.
func (f *FS) sizeOf(n *state.Node) (size int, uncommitted bool) {
	if h := f.writingHandles.get(n.Ino); h != nil {
		if size, ok := h.uncommittedSize(); ok {
			return size, true
		}
		f.writingHandles.remove(h)
	}
	return len(n.Value), false
}

// staleSizes are the files whose size the kernel may have wrong, because their values were changed
// on another host or through another mount.
//
// The kernel takes over the size from each answer to GETATTR, unless anything else happened to the
// attributes while the request was in progress, such as an invalidation or a stat(2) of another
// process: then it drops the answer. So before a lock is granted or a file is opened, the daemon
// itself makes a call that changes the time of the file. The kernel takes over the answer to that
// in any case, and does so under the file's own lock, after all earlier requests.
//
// A grant updates only files that are open here. The others are updated when they are opened.
type staleSizes struct {
	mount  *fusemount.Mount // nil without a kernel
	thread *thread.Thread   // makes the calls; nil without a kernel
	gate   pause.Gate       // passed before each round
	stop   <-chan struct{}  // closed when the mount has ended

	dueCount      atomic.Int64 // length of due, plus one during a round
	deferredCount atomic.Int64 // length of deferred

	mu       sync.Mutex
	due      map[uint64]struct{} // node ids of files that are open here
	deferred map[uint64]struct{} // node ids of files that are not
	// closed at the end of the present round of updates; nil between rounds
	round    chan struct{}
	updating map[uint64]struct{} // the nodes of that round
	closed   bool
}

// isThread reports whether a request comes from the thread that makes the calls.
func (s *staleSizes) isThread(thread uint32) bool { return s.thread != nil && s.thread.ID() == thread }

// add notes that the kernel may have the size of a file wrong. isOpen reports whether the file is
// open here.
func (s *staleSizes) add(node uint64, isOpen func() bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.due == nil {
		s.due, s.deferred = make(map[uint64]struct{}), make(map[uint64]struct{})
	}
	// isOpen is called under mu. So a concurrent open either is seen by it, or calls fileOpened
	// later and finds the file in deferred.
	if _, due := s.due[node]; due || isOpen() {
		delete(s.deferred, node)
		s.due[node] = struct{}{}
	} else {
		s.deferred[node] = struct{}{}
	}
	s.updateCounts()
}

// fileOpened notes that a file is open here.
func (s *staleSizes) fileOpened(node uint64) {
	if s.deferredCount.Load() == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.deferred[node]; ok {
		delete(s.deferred, node)
		s.due[node] = struct{}{}
		s.updateCounts()
	}
}

// forget drops a file that the kernel does not have.
func (s *staleSizes) forget(node uint64) {
	if s.dueCount.Load()+s.deferredCount.Load() == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.deferred, node)
	delete(s.due, node)
	s.updateCounts()
}

func (s *staleSizes) updateCounts() {
	n := int64(len(s.due))
	if s.round != nil {
		n++
	}
	s.dueCount.Store(n)
	s.deferredCount.Store(int64(len(s.deferred)))
}

// close ends the thread after the present round.
func (s *staleSizes) close() {
	s.mu.Lock()
	round := s.round
	s.closed = true
	s.mu.Unlock()
	if round != nil {
		<-round
	}
	if s.thread != nil {
		s.thread.Close()
	}
}

// startRound starts a round of updates, unless one is in progress. It returns a channel that is
// closed at the end of the round, or nil if nothing is due. last is false if the caller has to wait
// for one more round.
func (s *staleSizes) startRound() (done <-chan struct{}, last bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.round != nil {
		return s.round, len(s.due) == 0
	}
	if len(s.due) == 0 || s.closed {
		return nil, true
	}
	nodes, round := s.due, make(chan struct{})
	s.due, s.round, s.updating = make(map[uint64]struct{}), round, nodes
	s.updateCounts()
	go func() {
		if s.gate.Enter(s.stop) {
			s.thread.Do(func() { s.update(nodes) })
			s.gate.Leave()
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.round, s.updating = nil, nil
		s.updateCounts()
		close(round)
	}()
	return round, true
}

// update makes the kernel take over the sizes of files. It runs on the thread.
//
// It changes the time of the last access only, so that programs that watch the file get IN_ACCESS,
// which they must expect from readers on other hosts anyway. If the daemon runs as an ordinary user
// it may not do this with other users' files; then a statx(2) has to do.
func (s *staleSizes) update(nodes map[uint64]struct{}) {
	root, ok := s.mount.OpenRoot()
	if !ok {
		return
	}
	defer unix.Close(root)
	times := []unix.Timespec{{Nsec: unix.UTIME_NOW}, {Nsec: unix.UTIME_OMIT}}
	for node := range nodes {
		path := pathByNumber(node)
		err := unix.UtimesNanoAt(root, path, times, 0)
		if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) || errors.Is(err, unix.EROFS) {
			var st unix.Statx_t
			// an error means that the file was removed
			_ = unix.Statx(root, path, unix.AT_STATX_FORCE_SYNC, unix.STATX_SIZE, &st)
		}
	}
}

// awaitSizes waits until the kernel has the true size of all files that are open here and were
// changed elsewhere before the call.
func (f *FS) awaitSizes(h *fuse.InHeader, cancel <-chan struct{}) {
	if f.staleSizes.thread == nil || f.staleSizes.dueCount.Load() == 0 {
		return
	}
	for last := false; !last; {
		var done <-chan struct{}
		if done, last = f.staleSizes.startRound(); f.await(h, cancel, done) != fuse.OK {
			return
		}
	}
}

// ValueUnknown implements [conn.ValueObserver]: a value has changed, but the kernel does not have
// its file.
func (f *FS) ValueUnknown(node uint64) { f.staleSizes.forget(node) }

// refreshSize makes the kernel take over the size of the handle's file again. It follows requests
// that leave the kernel with a wrong size: written bytes were dropped, or an append went to another
// place than the end that the kernel knew.
func (h *handle) refreshSize() {
	if h.fs.invalidations != nil {
		h.fs.staleSizes.add(h.nodeID(), func() bool { return true })
		h.fs.invalidations.Inode(0, h.nodeID(), 0, 0)
	}
}
