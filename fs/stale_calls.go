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

// This file answers the requests of system calls that meet a removed node, or that the kernel
// repeats after ESTALE: see package stalecall.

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
// makes the kernel raise IN_DELETE_SELF for the new watch. If the daemon may not read
// /proc/PID/syscall of the program, the call fails with ESTALE.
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

// nodeOfStaleCall returns a node that was removed since the LOOKUP of the caller's repeated call.
// Otherwise it returns nil, and the answer is ESTALE.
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
	return n, h.fs.staleCalls.HoldDuringOpen(in.Pid)
}

// pinUntilOpen protects a file from removal until a repeated call has opened it. It does so only
// for opens that take a lock, since these cannot open a removed file. A removal in between finds
// the file in use. It returns false if the file was removed before. made says that the call has
// made the file.
func (f *FS) pinUntilOpen(h *fuse.InHeader, n *state.Node, made bool) bool {
	if _, repeated := f.staleCalls.Get(h.Pid); !repeated || n.Dir {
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
	kept, exists := stalecall.Pin(f.host, f.call(h, nil), n.Ino)
	if kept != nil {
		f.staleCalls.SetPinnedFile(h.Pid, kept)
	}
	return exists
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
	f.host.AwaitObservers(func() { f.park(h) })
	view := f.host.View()
	if f.invalidations.IsWritten(view.Index()) {
		return 0
	}
	call, repeated := f.staleCalls.Get(h.Pid)
	lookups := call.Lookups[len(call.Lookups)-len(names):]
	for i, name := range names {
		// else the ESTALE was for an earlier call of this thread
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
				return syscall.ENOENT // the name was free between the one directory and the other
			}
			// as if the directory there had been in use, before it was moved
			return syscall.ENOTEMPTY
		}
	}
	return 0
}
