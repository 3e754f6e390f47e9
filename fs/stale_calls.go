package fs

import (
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// staleCalls are the threads whose system call got ESTALE, because another process changed a name
// between the kernel's LOOKUP and the operation: the node was removed, or a name that the call
// wanted to make exists.
//
// After ESTALE the kernel repeats the path walk once, with a new LOOKUP of each name. A second
// ESTALE goes to the program. So the repeated call must not fail for the same reason again. If a
// node was removed since the LOOKUP of the repeated call, the name meant this node during the call,
// and the call gets it like a file that is removed while it is open. The first call does not get
// it: the kernel may have cached that LOOKUP long ago, and the program may know of the removal.
type staleCalls struct {
	count atomic.Int64 // length of calls
	mu    sync.Mutex
	calls map[uint32]staleCall // by thread
}

// staleCall is a thread's call since its ESTALE.
type staleCall struct {
	since       time.Time
	awaitedName inotify.Name // see expectLookup; zero: none
	// the results of its last LOOKUPs and MKNODs of different names, the newest last
	lookups   [2]lookupResult
	kept      *keptFile // see keepUntilOpen; nil: none
	isOpening bool      // see holdDuringOpen
}

// keptFile is a lock in NL that keeps a file from being removed.
type keptFile struct {
	lock    lockd.Lock
	release func()
	timer   *time.Timer
}

// limitTime arranges that the lock is released after staleCallTime at the latest.
func (k *keptFile) limitTime(host *lockd.Host) {
	k.release = sync.OnceFunc(func() { host.Release(&k.lock) })
	k.timer = time.AfterFunc(staleCallTime, k.release)
}

// lookupResult is the node that a name was found to be. The zero value is no result.
type lookupResult struct {
	inotify.Name
	ino uint64 // 0: the name does not exist
}

const (
	// staleCallTime bounds the time that the kernel needs to repeat a path walk. After it the entry
	// belongs to a call that has ended. The walk may wait for the lock of a directory during an
	// election, or during a take-over.
	staleCallTime = 5 * time.Second

	// maxStaleCalls is the number of entries from which on expired ones are deleted.
	maxStaleCalls = 64
)

// add notes that a thread's call gets ESTALE. It ignores threads of other PID namespaces, which
// have no known ID.
func (s *staleCalls) add(thread uint32) {
	if thread == 0 {
		return
	}
	s.remove(thread)()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls == nil {
		s.calls = make(map[uint32]staleCall)
	}
	if len(s.calls) >= maxStaleCalls {
		for thread, call := range s.calls {
			if call.isExpired() {
				delete(s.calls, thread)
			}
		}
	}
	s.calls[thread] = staleCall{since: time.Now()}
	s.count.Store(int64(len(s.calls)))
}

// expectLookup lets the time of a thread's call begin again at its next LOOKUP of a name. For RMDIR
// and RENAME the kernel first takes the lock of the directory, which other calls may hold for
// longer than staleCallTime.
func (s *staleCalls) expectLookup(thread uint32, name inotify.Name) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if call, ok := s.calls[thread]; ok {
		call.awaitedName = name
		s.calls[thread] = call
	}
}

// noteLookup notes the answer to a LOOKUP or MKNOD of a thread.
func (s *staleCalls) noteLookup(thread uint32, name inotify.Name, ino uint64) {
	if s.count.Load() == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if call, ok := s.calls[thread]; ok {
		if call.awaitedName == name {
			call.since, call.awaitedName = time.Now(), inotify.Name{}
		}
		// the kernel looks a name up twice if its meaning has changed
		if call.lookups[1].Name != name {
			call.lookups[0] = call.lookups[1]
		}
		call.lookups[1] = lookupResult{name, ino}
		s.calls[thread] = call
	}
}

// get returns the call of a thread if the kernel is repeating it after an ESTALE.
func (s *staleCalls) get(thread uint32) (staleCall, bool) {
	if s.count.Load() == 0 {
		return staleCall{}, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	call, ok := s.calls[thread]
	return call, ok && !call.isExpired()
}

// remove deletes the call of a thread. The caller calls releaseFile when the file that was kept for
// it may be removed.
func (s *staleCalls) remove(thread uint32) (releaseFile func()) {
	if s.count.Load() == 0 {
		return doNothing
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	call := s.calls[thread]
	delete(s.calls, thread)
	s.count.Store(int64(len(s.calls)))
	if call.kept == nil {
		return doNothing
	}
	return call.kept.release
}

// keepFile notes that a file is kept for a thread, in place of any other one.
func (s *staleCalls) keepFile(thread uint32, kept *keptFile) {
	s.mu.Lock()
	call, ok := s.calls[thread]
	former := call.kept
	if ok {
		call.kept, call.since = kept, time.Now()
		s.calls[thread] = call
	}
	s.mu.Unlock()
	if former != nil {
		former.release()
	}
}

// noteReply deletes the call of a thread unless the reply is ESTALE again.
func (s *staleCalls) noteReply(thread uint32, st fuse.Status) {
	if st != fuse.Status(syscall.ESTALE) {
		s.remove(thread)()
	}
}

// holdDuringOpen keeps the call of a thread, and its file, for as long as its OPEN waits for the
// lock. The next daemon may have to go on with it. The caller calls opened at the end of the OPEN.
func (s *staleCalls) holdDuringOpen(thread uint32) (opened func()) {
	call, repeated := s.get(thread)
	if !repeated {
		return s.remove(thread)
	}
	if call.kept != nil {
		call.kept.timer.Stop()
	}
	call.isOpening = true
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls[thread] = call
	return func() {
		// else the OPEN got ESTALE, which began another call
		if call, _ := s.get(thread); call.isOpening {
			s.remove(thread)()
		}
	}
}

// age returns the time since the call's ESTALE, or 0 during its OPEN.
func (c staleCall) age() time.Duration {
	if c.isOpening {
		return 0
	}
	return time.Since(c.since)
}

func (c staleCall) isExpired() bool { return c.age() > staleCallTime }

// isFor reports whether the call is about this resource: it found the resource by the last name, or
// looked up no name at all, as by /proc/self/fd.
func (c staleCall) isFor(ino uint64) bool {
	return c.lookups[1].ino == ino || c.lookups[1] == lookupResult{}
}

// foundNoName reports whether the last name did not exist, so that the call is about to make it.
func (c staleCall) foundNoName() bool { return c.lookups[1].ino == 0 }

// removedNode returns a node that was removed, if the request may still use it: the node is open
// here, or the caller's call is repeated and found it by name. Otherwise it returns nil and the
// answer is ESTALE.
func (f *FS) removedNode(h *fuse.InHeader, ino uint64) *state.Node {
	// openNodes may not have been told of the removal yet
	f.host.AwaitObservers(func() { f.park(h) })
	if n := f.openNodes.Removed(ino); n != nil {
		return n
	}
	return f.nodeOfStaleCall(h, ino)
}

// removedNodeForAttr returns the removed node with which a GETATTR is answered, or the error.
//
// inotify_add_watch(2) checks the permissions after its path walk, and the kernel does not repeat
// that call. So it gets the removed node at once, as on a local disk. The node has no link, which
// makes the kernel raise IN_DELETE_SELF for the new watch.
func (f *FS) removedNodeForAttr(h *fuse.InHeader) (*state.Node, syscall.Errno) {
	ino := nodeid.Resource(h.NodeId)
	if n := f.removedNode(h, ino); n != nil {
		return n, 0
	}
	if f.isOwnThread(h.Pid) {
		return nil, syscall.ESTALE
	}
	f.park(h)
	if !process.AddsWatch(h.Pid) {
		return nil, syscall.ESTALE
	}
	f.staleCalls.remove(h.Pid)()
	if n := f.openNodes.RemovedOrRecent(ino); n != nil {
		return n, 0
	}
	return nil, syscall.ENOENT
}

// nodeOfStaleCall returns a node that was removed since the LOOKUP of the caller's repeated call.
// Otherwise it returns nil, and the answer is ESTALE.
func (f *FS) nodeOfStaleCall(h *fuse.InHeader, ino uint64) *state.Node {
	if call, repeated := f.staleCalls.get(h.Pid); repeated && call.isFor(ino) {
		if n := f.node(ino); n != nil { // an unlinked file
			return n
		}
		return f.openNodes.RemovedOrRecent(ino)
	}
	f.staleCalls.add(h.Pid)
	return nil
}

// nodeToOpen returns the node for an OPEN, or nil if the answer is ESTALE. A removed node can be
// opened only without a lock. The caller calls opened when it has the lock.
func (h *handle) nodeToOpen(in *fuse.InHeader, mode queue.Mode) (n *state.Node, opened func()) {
	// without the thread's ID nothing is known of its repeated calls
	if n = h.currentNode(); n == nil || n.IsUnlinked() && in.Pid != 0 {
		h.fs.host.AwaitObservers(func() { h.fs.park(in) })
		if n = h.fs.nodeOfStaleCall(in, h.ino); n == nil || mode != queue.None {
			return nil, doNothing
		}
	}
	return n, h.fs.staleCalls.holdDuringOpen(in.Pid)
}

// keepUntilOpen protects a file from removal until a repeated call has opened it. It does so only
// for opens that take a lock, since these cannot open a removed file. A removal in between finds
// the file in use. It returns false if the file was removed before. made says that the call has
// made the file.
func (f *FS) keepUntilOpen(h *fuse.InHeader, n *state.Node, made bool) bool {
	if _, repeated := f.staleCalls.get(h.Pid); !repeated || n.Dir {
		return true
	}
	flags, known := process.OpenFlags(h.Pid)
	access := flags & unix.O_ACCMODE
	if !known || flags&unix.O_EXCL != 0 && !made || access > unix.O_RDWR {
		return true
	}
	// a lock would delete that file, even if its open is refused
	locks := f.rules.openModes[access] != queue.None && (made || !isUnlockedEphemeral(f.host.View(), n))
	if !locks && !f.precedesEphemeralFlock(n, int(flags)) {
		return true
	}
	kept, exists := f.keepFile(f.call(h, nil), n.Ino)
	if kept != nil {
		f.staleCalls.keepFile(h.Pid, kept)
	}
	return exists
}

// keepFile takes NL on a file, for staleCallTime at most. kept is nil if that fails.
func (f *FS) keepFile(c *lockd.Call, ino uint64) (kept *keptFile, exists bool) {
	kept = new(keptFile)
	if err := f.host.Lock(c, &kept.lock, lockd.Request{Ino: ino, Mode: queue.NL, Flags: queue.Expedite, Wait: staleCallTime}); err != nil {
		return nil, !errors.Is(err, state.NotFound)
	}
	kept.limitTime(f.host)
	return kept, true
}

// checkKernelDirs checks that the kernel has the same directories under some names as the tree has
// now.
//
// RMDIR and RENAME contain names, and after success the kernel treats the directory that it has
// under the name as removed or moved. If that is another directory, which still exists elsewhere,
// it would look empty on this host for good. So while the kernel has not been told of every change,
// the answer is ESTALE: then the kernel looks the names up again, and has what these LOOKUPs found.
//
// A directory may have been moved since even then. The program then gets an answer that was right
// at some time during its call, because it does not expect ESTALE. The first name is that of the
// directory to remove or move, the second one the new name. current are the nodes that they lead
// to.
func (f *FS) checkKernelDirs(h *fuse.InHeader, names []inotify.Name, current ...*state.Node) syscall.Errno {
	if f.invalidations == nil {
		return 0
	}
	f.host.AwaitObservers(func() { f.park(h) })
	view := f.host.View()
	if f.invalidations.IsWritten(view.Index()) {
		return 0
	}
	call, repeated := f.staleCalls.get(h.Pid)
	lookups := call.lookups[len(call.lookups)-len(names):]
	for i, name := range names {
		// else the ESTALE was for an earlier call of this thread
		repeated = repeated && lookups[i].Name == name
	}
	if !repeated {
		f.staleCalls.add(h.Pid)
		f.staleCalls.expectLookup(h.Pid, names[0])
		return syscall.ESTALE
	}
	for i, n := range current {
		if known := view.Node(lookups[i].ino); known != nil && known.Dir && (n == nil || n.Ino != known.Ino) {
			f.staleCalls.remove(h.Pid)()
			if i == 0 {
				return syscall.ENOENT // the name was free between the one directory and the other
			}
			// as if the directory there had been in use, before it was moved
			return syscall.ENOTEMPTY
		}
	}
	return 0
}
