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

// staleCalls decides what becomes of a system call that runs into a removed node, or that the
// kernel retries after ESTALE. See package stalecall.
type staleCalls struct {
	*core
	ephemeral *ephemeralFiles

	stalecall.Table
}

// removedNode returns the last state of a removed node, for a FUSE request that still refers to it.
// The request may use the node in two cases: the node is open on this mount, or the kernel is
// retrying a system call after ESTALE and found the node during that retry. Otherwise removedNode
// returns nil, and the caller must reply ESTALE.
func (sc *staleCalls) removedNode(h *fuse.InHeader, ino uint64) *state.Node {
	// openNodes may not have been notified of the removal yet.
	sc.host.AwaitObservers(func() { sc.park(h) })
	if n := sc.openNodes.Removed(ino); n != nil {
		return n
	}
	return sc.nodeOfStaleCall(h, ino)
}

// removedNodeForAttr decides how to reply to a GETATTR for a removed node. It returns either the
// node to report or an error. A system call's first attempt normally gets ESTALE, which makes the
// kernel retry it.
//
// The kernel does not retry the permission check in inotify_add_watch(2), so that call gets the
// removed node instead. Its link count is 0, which makes the kernel emit IN_DELETE_SELF for the new
// watch. The daemon recognizes inotify_add_watch(2) by reading /proc/PID/syscall. If it cannot read
// that file, the program gets ESTALE.
func (sc *staleCalls) removedNodeForAttr(h *fuse.InHeader) (*state.Node, syscall.Errno) {
	ino := nodeid.Resource(h.NodeId)
	if n := sc.removedNode(h, ino); n != nil {
		return n, 0
	}
	if sc.isOwnThread(h.Pid) {
		return nil, syscall.ESTALE
	}

	sc.park(h)
	if !process.IsAddingWatch(h.Pid) {
		return nil, syscall.ESTALE
	}
	sc.RemoveAndRelease(h.Pid)
	if n := sc.openNodes.RemovedOrRecent(ino); n != nil {
		return n, 0
	}
	return nil, syscall.ENOENT
}

// nodeOfStaleCall decides whether a system call may use a removed node. On the first attempt, it
// records the thread and returns nil. The caller must then reply ESTALE, which makes the kernel
// retry with a fresh LOOKUP. If the retry finds the same node, nodeOfStaleCall returns that node's
// last state.
func (sc *staleCalls) nodeOfStaleCall(h *fuse.InHeader, ino uint64) *state.Node {
	if call, repeated := sc.Get(h.Pid); repeated && call.IsFor(ino) {
		if n := sc.node(ino); n != nil { // an unlinked file
			return n
		}
		return sc.openNodes.RemovedOrRecent(ino)
	}
	sc.Add(h.Pid)
	return nil
}

// nodeToOpen returns the node for an OPEN, or nil if the reply must be ESTALE. If the node has been
// removed and the OPEN requests a lock, the result is always nil. The caller must call the returned
// function once the OPEN's lock request has finished.
func (sc *staleCalls) nodeToOpen(h *handle, in *fuse.InHeader, mode queue.Mode) (n *state.Node, opened func()) {
	n = h.currentNode()
	// Retries cannot be recognized without a thread ID.
	if n == nil || (n.IsUnlinked() && in.Pid != 0) {
		sc.host.AwaitObservers(func() { sc.park(in) })
		if n = sc.nodeOfStaleCall(in, h.ino); n == nil || mode != queue.None {
			return nil, doNothing
		}
	}
	return n, sc.HoldDuringOpen(in.Pid)
}

// pinUntilOpen helps an open(2) succeed when the kernel retries it after ESTALE. It keeps the file
// from being removed until the retry's OPEN request arrives, and returns false if the file is
// already gone. Pass true for made if the open(2) itself created the file.
//
// Only an open that takes a lock needs this protection. Any other retried open succeeds even if the
// file has just been removed (see nodeToOpen).
func (sc *staleCalls) pinUntilOpen(h *fuse.InHeader, n *state.Node, made bool) bool {
	if _, repeated := sc.Get(h.Pid); !repeated || n.Dir {
		return true
	}

	flags, known := process.OpenFlags(h.Pid)
	access := flags & unix.O_ACCMODE
	willFailAsExisting := flags&unix.O_EXCL != 0 && !made
	if !known || willFailAsExisting || access > unix.O_RDWR {
		return true
	}
	// The pin is a lock, so it would delete a never-locked ephemeral file even if the open is then
	// refused.
	locks := sc.rules.openModes[access] != queue.None && (made || !isUnlockedEphemeral(sc.host.View(), n))
	if !locks && !sc.ephemeral.precedesFlock(n, int(flags)) {
		return true
	}

	kept, exists := stalecall.Pin(sc.host, sc.call(h, nil), n.Ino)
	if kept != nil {
		sc.SetPinnedFile(h.Pid, kept)
	}
	return exists
}

// checkKernelDirs checks that the kernel and the tree agree on which directories an RMDIR or RENAME
// affects. names[0] is the directory being removed or moved, and names[1], if present, is its new
// name. current[i] is the node that names[i] refers to in the tree.
//
// These requests carry only names. On success, the kernel treats whichever directory it has cached
// under a name as removed or moved. If its cache is stale, an unrelated directory would then look
// empty on this host forever.
//
// If any invalidations are pending, the first attempt therefore gets ESTALE. The kernel looks up
// the names again and retries, and checkKernelDirs compares the results of those lookups with the
// tree. They may still differ if a directory has moved again. A second ESTALE would reach the
// program, so the retry then fails with ENOENT for names[0], or ENOTEMPTY for names[1].
func (sc *staleCalls) checkKernelDirs(h *fuse.InHeader, names []inotify.Name, current ...*state.Node) syscall.Errno {
	sc.host.AwaitObservers(func() { sc.park(h) })
	view := sc.host.View()
	if sc.invalidations.IsWritten(view.Index()) {
		return 0
	}

	call, repeated := sc.Get(h.Pid)
	lookups := call.Lookups[len(call.Lookups)-len(names):]
	for i, name := range names {
		// A different name means that the recorded ESTALE belongs to an earlier call by this
		// thread.
		repeated = repeated && lookups[i].Name == name
	}
	if !repeated {
		sc.Add(h.Pid)
		sc.ExpectLookup(h.Pid, names[0])
		return syscall.ESTALE
	}

	for i, n := range current {
		known := view.Node(lookups[i].Ino)
		isExistingDir := known != nil && known.Dir
		if isExistingDir && (n == nil || n.Ino != known.Ino) {
			sc.RemoveAndRelease(h.Pid)
			if i == 0 {
				return syscall.ENOENT // the name was briefly unused between the two directories
			}
			// Report the target as not empty, as if it had been in use before it was moved.
			return syscall.ENOTEMPTY
		}
	}
	return 0
}

func (sc *staleCalls) exportTo(h *Handover) { h.StaleCalls = sc.Export() }

func (sc *staleCalls) importFrom(h *Handover) { sc.Import(sc.host, h.StaleCalls) }

// errnoForExistingName returns the error for an attempt to create a name that exists. The first
// attempt gets ESTALE, because an open(2) without O_EXCL must not fail with EEXIST. The kernel then
// repeats the lookup, and normally finds the file. If the retry tries to create the name again, it
// gets EEXIST. See makeNode.
func (sc *staleCalls) errnoForExistingName(h *fuse.InHeader) syscall.Errno {
	if call, repeated := sc.Get(h.Pid); repeated && call.FoundNoName() {
		sc.RemoveAndRelease(h.Pid)
		return syscall.EEXIST
	}
	sc.Add(h.Pid)
	return syscall.ESTALE
}
