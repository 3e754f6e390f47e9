// Package sizes refreshes the kernel's cached size of files whose values were changed on another
// host or through another mount.
//
// The kernel normally accepts the size from each GETATTR reply. But it discards the reply if the
// attributes were touched while the request was in flight, for example by an invalidation or by
// another process's stat(2). So before granting a lock or opening a file, the daemon makes a system
// call that sets the file's timestamp. The kernel always accepts the attributes in that reply, and
// does so under the inode lock, after all earlier requests.
//
// A grant refreshes only files that are open on this mount. Other files are refreshed when they are
// opened. Each alias counts as a file, because it has its own inode in the kernel.
package sizes

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/pause"
	"github.com/lockfs/lockfs/fs/internal/thread"
)

// Mount is the mount on which a StaleSet makes its system calls.
type Mount interface {
	// OpenRoot opens the root directory with O_PATH. It returns false if the mount is no longer at
	// its mount point.
	OpenRoot() (fd int, ok bool)
}

// StaleSet tracks a mount's files whose cached size may be stale, and refreshes them in batches
// called rounds. Files can be added before Start is called, but are not refreshed until then.
type StaleSet struct {
	Gate pause.Gate // entered before each round

	// These fields, which Start sets, are used to make system calls on the mount.
	mount  Mount
	pathOf func(node uint64) string
	thread *thread.Thread // makes the system calls
	stop   <-chan struct{}

	urgentMu     sync.Mutex    // serializes RefreshNow
	urgentThread atomic.Uint32 // the thread of RefreshNow, or 0

	dueCount      atomic.Int64 // length of due, plus one during a round
	deferredCount atomic.Int64 // length of deferred

	mu       sync.Mutex
	due      map[uint64]struct{} // node IDs of stale files that are open on this mount
	deferred map[uint64]struct{} // node IDs of stale files that are not open
	// round is non-nil while a batch of sizes is being refreshed, and is closed when that batch
	// completes.
	round      chan struct{}
	roundNodes map[uint64]struct{} // the nodes being refreshed in the current round
	closed     bool
}

// Start starts the thread that refreshes the kernel's cached file sizes. The pathOf function must
// return a node's path relative to the mount's root. The caller must close the stop channel when
// the mount ends.
func (s *StaleSet) Start(mount Mount, pathOf func(node uint64) string, stop <-chan struct{}) (err error) {
	s.mount = mount
	s.pathOf = pathOf
	s.stop = stop
	s.thread, err = thread.New()
	return err
}

// IsDue reports whether the kernel's cached size of any open file needs to be refreshed, or is
// being refreshed.
func (s *StaleSet) IsDue() bool { return s.thread != nil && s.dueCount.Load() != 0 }

// IsThread reports whether a thread ID belongs to a thread that refreshes sizes.
func (s *StaleSet) IsThread(thread uint32) bool {
	return s.thread != nil && thread != 0 && (s.thread.ID() == thread || s.urgentThread.Load() == thread)
}

// Add records that the kernel's cached size of a file may be stale. isOpen reports whether the file
// is open on this mount.
func (s *StaleSet) Add(node uint64, isOpen func() bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.due == nil {
		s.due, s.deferred = make(map[uint64]struct{}), make(map[uint64]struct{})
	}
	// isOpen is called under mu, so a concurrent open is either seen by it, or calls FileOpened
	// afterwards and finds the file in deferred.
	if _, due := s.due[node]; due || isOpen() {
		delete(s.deferred, node)
		s.due[node] = struct{}{}
	} else {
		s.deferred[node] = struct{}{}
	}
	s.updateCounts()
}

// FileOpened records that a file has been opened. Stale sizes are refreshed only for open files, so
// if this file's cached size is stale, the next refresh includes the file.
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

// Forget drops a file from the set, because the kernel has evicted the file from its cache.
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

// Close waits for any refresh in progress, and then stops the thread that Start created.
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

// Refresh refreshes the open files that were stale before the call. It calls await for each round
// that it must wait for, and gives up if that returns false. Call it only after IsDue has returned
// true.
func (s *StaleSet) Refresh(await func(done <-chan struct{}) bool) {
	done, isLast := s.StartRound()
	if !await(done) || isLast {
		return
	}
	// The next round starts after the call, so it is enough, whoever starts it. Waiting for what has
	// changed since could take forever if a value changes all the time.
	done, _ = s.StartRound()
	await(done)
}

// StartRound starts refreshing the sizes of all stale open files, in one batch called a round. It
// returns a channel that is closed when the round completes, or nil if there is nothing to refresh.
// Call it only after IsDue has returned true.
//
// If a round is already running, StartRound returns that round's channel instead. If that round
// misses some stale files, the second result is false, and the caller must wait for another round.
func (s *StaleSet) StartRound() (done <-chan struct{}, last bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.round != nil {
		return s.round, len(s.due) == 0
	}
	if len(s.due) == 0 || s.closed {
		return nil, true
	}

	nodes := s.due
	round := make(chan struct{})
	s.due = make(map[uint64]struct{})
	s.round = round
	s.roundNodes = nodes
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

// update makes the kernel refresh the sizes of the given files. It runs on s.thread.
//
// It sets each file's access time, which makes the kernel send a SETATTR. The kernel always accepts
// the size in the reply. The only inotify event is IN_ACCESS, which any reader could cause.
//
// An unprivileged daemon is not allowed to set the times of other users' files, so it falls back to
// statx(2), which is less reliable.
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
			// An error means that the file has been removed.
			_ = unix.Statx(root, path, unix.AT_STATX_FORCE_SYNC, unix.STATX_SIZE, &st)
		}
	}
}

// maxAttempts limits how often RefreshNow competes with the stat(2) calls of other processes.
const maxAttempts = 10_000

// RefreshNow refreshes one file's size for a request during which the kernel holds the inode lock.
// A round would wait for that lock, so RefreshNow repeats statx(2) on a thread of its own. It returns
// false if the kernel has accepted none of the replies. Like a round, it does nothing if the daemon
// cannot reach the file.
func (s *StaleSet) RefreshNow(node uint64) (ok bool) {
	if s.thread == nil {
		return true
	}
	s.urgentMu.Lock()
	defer s.urgentMu.Unlock()

	caller, err := thread.New()
	if err != nil {
		return false
	}
	defer caller.Close()
	s.urgentThread.Store(caller.ID())
	defer s.urgentThread.Store(0)
	caller.Do(func() { ok = s.statUntilAccepted(s.pathOf(node)) })
	return ok
}

func (s *StaleSet) statUntilAccepted(path string) bool {
	root, ok := s.mount.OpenRoot()
	if !ok {
		return true
	}
	defer unix.Close(root)
	for range maxAttempts {
		var replied, cached unix.Statx_t
		err := errors.Join(
			unix.Statx(root, path, unix.AT_STATX_FORCE_SYNC, unix.STATX_SIZE, &replied),
			unix.Statx(root, path, unix.AT_STATX_DONT_SYNC, unix.STATX_SIZE, &cached),
		)
		if err != nil || cached.Size == replied.Size {
			return true
		}
	}
	return false
}

// Export returns the node IDs of all files whose cached size may be stale. After a reload, the new
// daemon passes them to Add.
func (s *StaleSet) Export() []uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Keys(s.due)), slices.Collect(maps.Keys(s.deferred)), slices.Collect(maps.Keys(s.roundNodes)))
}
