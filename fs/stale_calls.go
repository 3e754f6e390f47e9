package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/stalecall"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file handles requests from system calls that run into a removed node, or that the kernel
// retries after ESTALE. See package stalecall.

// removedNode returns the last state of a removed node, for a FUSE request that still refers to it.
// The request may use the node in two cases: the node is open on this mount, or the kernel is
// retrying a system call after ESTALE and found the node during that retry. Otherwise removedNode
// returns nil, and the caller must reply ESTALE.
func (f *FS) removedNode(h *fuse.InHeader, ino uint64) *state.Node {
	// openNodes may not have been notified of the removal yet.
	f.host.AwaitObservers(func() { f.park(h) })
	if n := f.openNodes.Removed(ino); n != nil {
		return n
	}
	return f.nodeOfStaleCall(h, ino)
}

// removedNodeForAttr returns the removed node whose attributes a GETATTR should report, or an
// error. The error is normally ESTALE, which makes the kernel retry the system call.
//
// inotify_add_watch(2) is an exception, because the kernel does not retry the permission check that
// follows its path walk. That check therefore gets the removed node's attributes, as on a local
// file system. The link count is 0, which makes the kernel emit IN_DELETE_SELF for the new watch.
// The daemon recognizes inotify_add_watch(2) by reading /proc/PID/syscall. If it cannot read that
// file, the program gets ESTALE.
func (f *FS) removedNodeForAttr(h *fuse.InHeader) (*state.Node, syscall.Errno) {
	ino := nodeid.Resource(h.NodeId)
	if n := f.removedNode(h, ino); n != nil {
		return n, 0
	}
	if f.isOwnThread(h.Pid) {
		return nil, syscall.ESTALE
	}

	f.park(h)
	if !process.IsAddingWatch(h.Pid) {
		return nil, syscall.ESTALE
	}
	f.staleCalls.Remove(h.Pid)()
	if n := f.openNodes.RemovedOrRecent(ino); n != nil {
		return n, 0
	}
	return nil, syscall.ENOENT
}

// nodeOfStaleCall returns the last state of a removed node, for a system call that the kernel is
// retrying after ESTALE. The retry's LOOKUP must have found that node. In any other case,
// nodeOfStaleCall returns nil, and the caller must reply ESTALE. That reply makes the kernel retry,
// so nodeOfStaleCall records the thread in order to recognize the retry.
func (f *FS) nodeOfStaleCall(h *fuse.InHeader, ino uint64) *state.Node {
	if call, repeated := f.staleCalls.Get(h.Pid); repeated && call.IsFor(ino) {
		if n := f.node(ino); n != nil { // an unlinked file
			return n
		}
		return f.openNodes.RemovedOrRecent(ino)
	}
	f.staleCalls.Add(h.Pid)
	return nil
}

// nodeToOpen returns the node for an OPEN, or nil if the reply must be ESTALE. A removed node can
// be opened only without a lock, that is, if mode is queue.None. The caller must call the returned
// function once the OPEN's lock request has finished.
func (h *handle) nodeToOpen(in *fuse.InHeader, mode queue.Mode) (n *state.Node, opened func()) {
	// Retries cannot be recognized without a thread ID.
	if n = h.currentNode(); n == nil || n.IsUnlinked() && in.Pid != 0 {
		h.fs.host.AwaitObservers(func() { h.fs.park(in) })
		if n = h.fs.nodeOfStaleCall(in, h.ino); n == nil || mode != queue.None {
			return nil, doNothing
		}
	}
	return n, h.fs.staleCalls.HoldDuringOpen(in.Pid)
}

// pinUntilOpen keeps a file from being removed until the OPEN arrives, if the kernel is retrying an
// open(2) after ESTALE. It returns false if the file is already gone. The last argument is true if
// the open(2) itself created the file.
//
// Only an open that takes a lock needs this protection. Any other retried open succeeds even if the
// file has just been removed (see nodeToOpen).
func (f *FS) pinUntilOpen(h *fuse.InHeader, n *state.Node, made bool) bool {
	if _, repeated := f.staleCalls.Get(h.Pid); !repeated || n.Dir {
		return true
	}

	flags, known := process.OpenFlags(h.Pid)
	access := flags & unix.O_ACCMODE
	if !known || flags&unix.O_EXCL != 0 && !made || access > unix.O_RDWR {
		return true
	}
	// The pin is a lock, so it would delete a never-locked ephemeral file even if the open is then
	// refused.
	locks := f.rules.openModes[access] != queue.None && (made || !isUnlockedEphemeral(f.host.View(), n))
	if !locks && !f.precedesEphemeralFlock(n, int(flags)) {
		return true
	}

	kept, exists := stalecall.Pin(f.host, f.call(h, nil), n.Ino)
	if kept != nil {
		f.staleCalls.SetPinnedFile(h.Pid, kept)
	}
	return exists
}

// checkKernelDirs checks that the kernel's cached entries for the given names refer to the same
// directories as the tree does. names[0] is the directory being removed or moved, and names[1], if
// present, is its new name. The remaining arguments are the nodes that these names refer to in the
// tree.
//
// RMDIR and RENAME carry only names. On success, the kernel treats whichever directory it has
// cached under the name as removed or moved. If that is a different directory, which still exists
// elsewhere, it would look empty on this host forever.
//
// If any invalidations are pending, the first attempt therefore gets ESTALE. The kernel then looks
// up the names again and retries. It caches the replies to those lookups, so on the retry
// checkKernelDirs can compare them with the tree. They may still differ if a directory has moved
// again. A second ESTALE would reach the program, so the retry then gets ENOENT or ENOTEMPTY,
// whichever was accurate at some point during the call.
func (f *FS) checkKernelDirs(h *fuse.InHeader, names []inotify.Name, current ...*state.Node) syscall.Errno {
	f.host.AwaitObservers(func() { f.park(h) })
	view := f.host.View()
	if f.invalidations.IsWritten(view.Index()) {
		return 0
	}

	call, repeated := f.staleCalls.Get(h.Pid)
	lookups := call.Lookups[len(call.Lookups)-len(names):]
	for i, name := range names {
		// A different name means that the recorded ESTALE belongs to an earlier call by this
		// thread.
		repeated = repeated && lookups[i].Name == name
	}
	if !repeated {
		f.staleCalls.Add(h.Pid)
		f.staleCalls.ExpectLookup(h.Pid, names[0])
		return syscall.ESTALE
	}

	for i, n := range current {
		if known := view.Node(lookups[i].Ino); known != nil && known.Dir && (n == nil || n.Ino != known.Ino) {
			f.staleCalls.Remove(h.Pid)()
			if i == 0 {
				return syscall.ENOENT // the name was briefly unused between the two directories
			}
			// Report the target as not empty, as if it had been in use before it was moved.
			return syscall.ENOTEMPTY
		}
	}
	return 0
}
