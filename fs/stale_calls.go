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

// removedNode returns a removed node if the request may still use it. That is the case if the node
// is open on this mount, or if the kernel is retrying the system call and the retry's LOOKUP found
// the node. Otherwise removedNode returns nil, and the caller must reply ESTALE.
func (f *FS) removedNode(h *fuse.InHeader, ino uint64) *state.Node {
	// openNodes may not have been notified of the removal yet.
	f.host.AwaitObservers(func() { f.park(h) })
	if n := f.openNodes.Removed(ino); n != nil {
		return n
	}
	return f.nodeOfStaleCall(h, ino)
}

// removedNodeForAttr returns the removed node whose attributes a GETATTR should report, or an
// error.
//
// inotify_add_watch(2) checks permissions after its path walk, and the kernel does not retry that
// call. It therefore gets the removed node immediately, as on a local file system. The node's link
// count is 0, which makes the kernel emit IN_DELETE_SELF for the new watch. If the daemon cannot
// read the program's /proc/PID/syscall, the call fails with ESTALE.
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

// nodeOfStaleCall returns a removed node if the kernel is retrying a system call after ESTALE, and
// the retry's LOOKUP found that node. Otherwise it returns nil and records that the system call is
// about to be retried. The caller must then reply ESTALE.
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
// be opened only if the open takes no lock. The caller must call the returned function once its
// lock request has finished.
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

// pinUntilOpen protects a file from removal while the kernel retries the caller's open(2) after
// ESTALE. Until the file has been opened, it counts as in use and cannot be removed. Only opens
// that take a lock need this, because they cannot open a removed file. The made argument is true if
// the open(2) itself created the file. pinUntilOpen returns false if the file is already gone.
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
// elsewhere, it would look empty on this host forever. checkKernelDirs therefore returns ESTALE if
// any invalidations are pending. The kernel then looks up the names again, which tells us what it
// has cached.
//
// A directory may have moved again even after those lookups. Programs do not expect ESTALE, so the
// result is then ENOENT or ENOTEMPTY, whichever was accurate at some point during the call.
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
