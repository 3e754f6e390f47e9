// Package sizes corrects the sizes that the kernel keeps of files whose values were changed
// on another host or through another mount.
//
// The kernel takes over the size from each answer to GETATTR, unless anything else happened to the
// attributes while the request was in progress, such as an invalidation or a stat(2) of another
// process: then it drops the answer. So before a lock is granted or a file is opened, the daemon
// itself makes a call that changes the time of the file. The kernel takes over the answer to that
// in any case, and does so under the file's own lock, after all earlier requests.
//
// A grant updates only files that are open here. The others are updated when they are opened.
package sizes

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/fusemount"
	"github.com/lockfs/lockfs/fs/internal/pause"
	"github.com/lockfs/lockfs/fs/internal/thread"
)

// StaleSet has the files of one mount whose size the kernel may have wrong. Until Start it only
// collects them.
type StaleSet struct {
	Gate pause.Gate // passed before each round

	// Set by Start.
	mount  *fusemount.Mount
	pathOf func(node uint64) string
	thread *thread.Thread // makes the calls
	stop   <-chan struct{}

	dueCount      atomic.Int64 // length of due, plus one during a round
	deferredCount atomic.Int64 // length of deferred

	mu       sync.Mutex
	due      map[uint64]struct{} // node ids of files that are open here
	deferred map[uint64]struct{} // node ids of files that are not
	// closed at the end of the present round of updates; nil between rounds
	round      chan struct{}
	roundNodes map[uint64]struct{} // the nodes of that round
	closed     bool
}

// Start starts the thread that makes the calls. pathOf returns the path of a node, relative to the
// root of the mount. stop is closed when the mount has ended.
func (s *StaleSet) Start(mount *fusemount.Mount, pathOf func(node uint64) string, stop <-chan struct{}) (err error) {
	s.mount, s.pathOf, s.stop = mount, pathOf, stop
	s.thread, err = thread.New()
	return err
}

// IsDue reports whether a file that is open here waits for a round, or a round is in progress.
func (s *StaleSet) IsDue() bool { return s.thread != nil && s.dueCount.Load() != 0 }

// IsThread reports whether a request comes from the thread that makes the calls.
func (s *StaleSet) IsThread(thread uint32) bool { return s.thread != nil && s.thread.ID() == thread }

// Add notes that the kernel may have the size of a file wrong. isOpen reports whether the file is
// open here.
func (s *StaleSet) Add(node uint64, isOpen func() bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.due == nil {
		s.due, s.deferred = make(map[uint64]struct{}), make(map[uint64]struct{})
	}
	// isOpen is called under mu. So a concurrent open either is seen by it, or calls FileOpened
	// later and finds the file in deferred.
	if _, due := s.due[node]; due || isOpen() {
		delete(s.deferred, node)
		s.due[node] = struct{}{}
	} else {
		s.deferred[node] = struct{}{}
	}
	s.updateCounts()
}

// FileOpened notes that a file is open here.
func (s *StaleSet) FileOpened(node uint64) {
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

// Forget drops a file that the kernel does not have.
func (s *StaleSet) Forget(node uint64) {
	if s.dueCount.Load()+s.deferredCount.Load() == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.deferred, node)
	delete(s.due, node)
	s.updateCounts()
}

func (s *StaleSet) updateCounts() {
	n := int64(len(s.due))
	if s.round != nil {
		n++
	}
	s.dueCount.Store(n)
	s.deferredCount.Store(int64(len(s.deferred)))
}

// Close ends the thread after the present round.
func (s *StaleSet) Close() {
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

// StartRound starts a round of updates, unless one is in progress. It returns a channel that is
// closed at the end of the round, or nil if nothing is due. last is false if the caller has to wait
// for one more round. IsDue must have been true before.
func (s *StaleSet) StartRound() (done <-chan struct{}, last bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.round != nil {
		return s.round, len(s.due) == 0
	}
	if len(s.due) == 0 || s.closed {
		return nil, true
	}
	nodes, round := s.due, make(chan struct{})
	s.due, s.round, s.roundNodes = make(map[uint64]struct{}), round, nodes
	s.updateCounts()
	go func() {
		if s.Gate.Enter(s.stop) {
			s.thread.Do(func() { s.update(nodes) })
			s.Gate.Leave()
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.round, s.roundNodes = nil, nil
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
func (s *StaleSet) update(nodes map[uint64]struct{}) {
	root, ok := s.mount.OpenRoot()
	if !ok {
		return
	}
	defer unix.Close(root)
	times := []unix.Timespec{{Nsec: unix.UTIME_NOW}, {Nsec: unix.UTIME_OMIT}}
	for node := range nodes {
		path := s.pathOf(node)
		err := unix.UtimesNanoAt(root, path, times, 0)
		if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) || errors.Is(err, unix.EROFS) {
			var st unix.Statx_t
			// an error means that the file was removed
			_ = unix.Statx(root, path, unix.AT_STATX_FORCE_SYNC, unix.STATX_SIZE, &st)
		}
	}
}

// Export returns all files for the next run of the daemon, which passes them to Add.
func (s *StaleSet) Export() []uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Keys(s.due)), slices.Collect(maps.Keys(s.deferred)), slices.Collect(maps.Keys(s.roundNodes)))
}
