package fs

import (
	"strconv"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
)

// ownCalls handles the requests that come from the daemon's own threads.
//
// The daemon makes system calls on its own mount to emit inotify events (package inotify), to
// correct cached file sizes (package sizes) and to block flock(2) on directories (package
// dirflock). The resulting requests never block or propose anything to the log. They must not
// disturb names and nodes that other processes are using, so they follow these rules:
//
//   - To create, remove or move a name, the daemon operates on a staged node: a temporary inode
//     that no other process sees. The exception is a renamed directory that the kernel has cached.
//     The daemon moves the real directory, which brings the kernel up to date.
//   - To emit events for a node that has been removed, the daemon uses the path .lockfs/ID. Only
//     its own threads can resolve that path (see pathByNumber).
//   - All other names resolve as they do for any process.
//
// A request to remove or move a name does not say which node the kernel has cached under it. To
// protect real nodes, ownCalls accepts such a request only if the same system call has looked up
// the name, under the directory lock, and received the staged node.
type ownCalls struct {
	*core
	attributes  *attributes
	control     *controldir.FS
	dlmfs       *dlmfsView
	nameRules   *nameRules
	resolver    *nameResolver
	unreadFiles *unreadFiles
}

// stagedBit marks the node ID of a staged node. A staged node is a temporary inode that the daemon
// creates, moves or removes in place of a real one, to emit an inotify event (see ownCalls).
//
// These IDs are in the range used for .lockfs. Their lowest bit is set for a directory.
const stagedBit = nodeid.ControlBit | 1<<60

// newStaged allocates the node ID for a staged node, which is a throwaway inode. To emit an inotify
// event, the daemon operates on such a node, so that the real one is not disturbed.
func (oc *ownCalls) newStaged(dir bool) uint64 {
	node := stagedBit | oc.stagedCount.Add(1)<<1
	if dir {
		node |= 1
	}
	return node
}

func isStaged(node uint64) bool { return node&^(1<<60-1) == stagedBit }

// pathByNumber returns a path, relative to the mount root, through which the daemon's own threads
// can reach a node by its ID. It does not work for a directory that is still in the tree, because
// the kernel does not allow a directory to have two names.
func pathByNumber(node uint64) string { return controlName + "/" + strconv.FormatUint(node, 16) }

// unwatchedName is a name in .lockfs that only the inotify emitter's thread can see. The emitter
// renames from or to this name to show watchers only one half of a move: IN_MOVED_TO or
// IN_MOVED_FROM.
const unwatchedName = "unwatched"

// emitterName converts a directory entry to an inotify.Name. The entry .lockfs/unwatched, which
// stands for a location that no program watches, becomes the zero Name.
func (oc *ownCalls) emitterName(parent uint64, name string) inotify.Name {
	if name == unwatchedName && oc.control.IsRoot(parent) {
		return inotify.Name{}
	}
	return inotify.Name{Parent: parent, Name: name}
}

// statusOfPermission returns the status that permits (OK) or refuses (EBUSY) a request from the
// daemon's own thread. After EBUSY, the kernel leaves its caches unchanged.
func statusOfPermission(ok bool) fuse.Status {
	if !ok {
		return fuse.EBUSY
	}
	return fuse.OK
}

// lookup handles a LOOKUP from one of the daemon's own threads. For the thread that emits inotify
// events, the reply is whatever the event requires: ENOENT, a temporary inode or the real node. A
// name in .lockfs is interpreted as a node ID; see pathByNumber.
func (oc *ownCalls) lookup(h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	if oc.control.IsRoot(h.NodeId) && name != unwatchedName {
		st := oc.lookupNumber(name, out)
		if st == fuse.OK && nodeid.IsAlias(out.NodeId) {
			oc.aliases.NoteSecondName(out.NodeId, invalidation.Name{Parent: h.NodeId, Name: name})
		}
		return st
	}

	isCacheable := true
	if oc.isEmitterThread(h.Pid) {
		switch look, e := oc.emitter.NoteLookup(oc.emitterName(h.NodeId, name)); look {
		case inotify.Absent:
			return fuse.ENOENT
		case inotify.Staged:
			oc.replyStaged(e.Dir, out)
			return fuse.OK
		case inotify.Uncached:
			isCacheable = false
		case inotify.Moved:
			return oc.replyMoved(e.Ino, out)
		}
	}

	if isControlEntry(h.NodeId, name) {
		return oc.resolver.lookupControl(h, name, out)
	}

	view := oc.host.View()
	node, n := oc.nameRules.findNode(view, h.NodeId, name)
	if n == nil {
		return fuse.ENOENT
	}
	oc.attributes.fillEntry(out, node, n)
	// These attributes could be stale by the time the kernel stores them (see entryAttrTime), and
	// other programs must not be served from them.
	out.SetAttrTimeout(0)
	if !isCacheable || oc.resolver.needsEachLookup(view, n) {
		out.SetEntryTimeout(0)
	}
	return fuse.OK
}

// lookupNumber resolves the path .lockfs/ID, through which the daemon reaches a node without using
// its name. ID is the hexadecimal node ID of a file or an alias. A node that has been removed is
// also found, as long as the daemon still needs it to emit inotify events.
func (oc *ownCalls) lookupNumber(name string, out *fuse.EntryOut) fuse.Status {
	node, err := strconv.ParseUint(name, 16, 64)
	if err != nil || nodeid.IsControl(node) {
		return fuse.ENOENT
	}
	if !oc.attr(node, &out.Attr) {
		return fuse.ENOENT
	}
	isDir := out.Mode&syscall.S_IFMT == syscall.S_IFDIR
	if isDir && oc.node(node) != nil {
		return fuse.ENOENT
	}
	if nodeid.IsAlias(node) && !oc.aliases.AddLookup(node) {
		return fuse.ENOENT
	}
	out.NodeId, out.Generation = node, oc.dlmfs.generation(node)
	return fuse.OK
}

// attr fills in the attributes of an existing or removed node. It returns false if the node is not
// known.
func (oc *ownCalls) attr(node uint64, a *fuse.Attr) bool {
	if nodeid.IsAlias(node) {
		return oc.attributes.aliasAttr(node, a)
	}
	n := oc.node(node)
	if n == nil {
		n = oc.openNodes.Removed(nodeid.Resource(node))
	}
	if n != nil {
		oc.attributes.fillAttr(a, node, n)
		return true
	}

	if oc.emitter == nil {
		return false
	}
	e, ok := oc.emitter.RemovedEntry(node)
	fillStagedAttr(a, node, e.Dir)
	if e.Symlink {
		// The kernel would treat a different file type as a different node.
		a.Mode = syscall.S_IFLNK | 0o777
	}
	return ok
}

// fillStagedAttr sets the attributes of a temporary inode that the daemon uses to emit an inotify
// event (see ownCalls). Only the daemon has access to such an inode.
func fillStagedAttr(a *fuse.Attr, node uint64, dir bool) {
	*a = fuse.Attr{Ino: node, Nlink: oneLink, Blksize: virtualfile.BlockSize, Mode: syscall.S_IFREG | 0o600, Owner: fuse.Owner{Uid: controldir.DaemonUID}}
	if dir {
		a.Mode = syscall.S_IFDIR | 0o700
	}
}

// replyStaged fills in the reply with a new throwaway inode. The daemon's system call on its own
// mount then operates on that inode, and leaves the real node alone (see ownCalls).
func (oc *ownCalls) replyStaged(dir bool, out *fuse.EntryOut) {
	out.NodeId, out.Generation = oc.newStaged(dir), 1
	out.SetAttrTimeout(entryAttrTime)
	fillStagedAttr(&out.Attr, out.NodeId, dir)
}

// replyMoved resolves the former name of a renamed directory to that directory. The daemon can then
// repeat the rename on its own mount, so that the kernel emits IN_MOVE_SELF. The kernel must not
// cache the reply, or other processes could find the directory under its former name.
func (oc *ownCalls) replyMoved(ino uint64, out *fuse.EntryOut) fuse.Status {
	n := oc.node(ino)
	if n == nil {
		return fuse.ENOENT
	}
	out.NodeId, out.Generation = ino, oc.dlmfs.generation(ino)
	oc.attributes.fillAttr(&out.Attr, ino, n)
	return fuse.OK
}

// getAttr is like attributes.getAttr, but also works for inodes that the daemon uses only to emit
// inotify events. Those are removed nodes and temporary stand-ins for real ones (see ownCalls).
func (oc *ownCalls) getAttr(in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	if isStaged(in.NodeId) {
		fillStagedAttr(&out.Attr, in.NodeId, in.NodeId&1 != 0)
		return fuse.OK
	}
	n, st := oc.attributes.describeOneVersion(in, out)
	if oc.unreadFiles.hasNode(in.NodeId) {
		out.SetTimeout(0)
		if n != nil {
			oc.unreadFiles.noteOwnReply(n.Ino, fingerprintOfReply(n, out.Size))
		}
	}
	if st == fuse.OK || nodeid.IsControl(in.NodeId) || !oc.attr(in.NodeId, &out.Attr) {
		return st
	}
	return fuse.OK
}

// setAttr changes nothing. The daemon makes this call only so that the kernel emits an inotify
// event and copies the reply's attributes, such as the size, to its inode.
//
// The reply has a timeout of zero, because its attributes may be stale on arrival. The kernel
// discards a GETATTR reply that an invalidation has overtaken, but it always accepts a SETATTR
// reply.
func (oc *ownCalls) setAttr(in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	if !oc.staleSizes.IsThread(in.Pid) && !oc.permitsTouch(in.NodeId) {
		return fuse.EBUSY
	}
	st := oc.getAttr(&fuse.GetAttrIn{InHeader: in.InHeader}, out)
	out.SetTimeout(0)
	return st
}

// permitsTouch reports whether the daemon's own thread may operate on a node in order to trigger an
// inotify event. It may do so on the node whose events are being emitted, and on any temporary
// inode that it has made for this purpose.
func (oc *ownCalls) permitsTouch(node uint64) bool {
	return isStaged(node) || (oc.emitter != nil && oc.emitter.PermitsTouch(node))
}

// open creates no handle, so the FLUSH and RELEASE that follow do nothing.
func (oc *ownCalls) open(in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	out.OpenFlags = fuse.FOPEN_DIRECT_IO | fuse.FOPEN_KEEP_CACHE
	return statusOfPermission(oc.permitsTouch(in.NodeId))
}

// moveStaged handles a RENAME that the daemon makes on its own mount to emit inotify events. It
// only decides whether the request succeeds, and changes nothing in the tree. See ownCalls for
// how real nodes are protected.
func (oc *ownCalls) moveStaged(in *fuse.RenameIn, oldName, newName string) fuse.Status {
	from, to := oc.emitterName(in.NodeId, oldName), oc.emitterName(in.Newdir, newName)
	if node, err := strconv.ParseUint(oldName, 16, 64); err == nil && oc.control.IsRoot(in.NodeId) {
		return statusOfPermission(to == inotify.Name{} && oc.permitsTouch(node))
	}
	return statusOfPermission(oc.emitter.PermitsMove(from, to))
}

// makeStaged handles a MKNOD or MKDIR that the daemon makes on its own mount to emit IN_CREATE. It
// normally replies with a temporary inode instead of the real one.
//
// For a directory that the kernel has already cached, it replies with the real inode. Any other
// inode would make the kernel detach the directory from its name, which would break processes that
// use it as their working directory.
func (oc *ownCalls) makeStaged(h *fuse.InHeader, name string, dir bool, out *fuse.EntryOut) fuse.Status {
	if oc.emitter == nil {
		return fuse.EBUSY
	}
	e, ok := oc.emitter.PermitsMake(inotify.Name{Parent: h.NodeId, Name: name}, dir)
	if !ok {
		return fuse.EBUSY
	}

	n := oc.node(e.Ino)
	isStillAtName := n != nil && n.Parent == h.NodeId && n.Name == name
	if dir && isStillAtName && oc.kernel.HasInode(e.Ino) {
		out.NodeId, out.Generation = e.Ino, oc.dlmfs.generation(e.Ino)
		oc.attributes.fillAttr(&out.Attr, e.Ino, n)
		return fuse.OK
	}
	oc.replyStaged(dir, out)
	return fuse.OK
}

// removeStaged handles an UNLINK or RMDIR that the daemon makes on its own mount to emit an inotify
// event. It changes nothing in the tree. To emit IN_DELETE, the daemon removes a temporary inode
// that has the deleted name. To emit IN_DELETE_SELF, it removes .lockfs/ID (see pathByNumber).
func (oc *ownCalls) removeStaged(h *fuse.InHeader, name string, dir bool) fuse.Status {
	if oc.emitter == nil {
		return fuse.EBUSY
	}
	if oc.control.IsRoot(h.NodeId) {
		node, err := strconv.ParseUint(name, 16, 64)
		return statusOfPermission(err == nil && oc.emitter.PermitsDeleteSelf(node, dir))
	}
	return statusOfPermission(oc.emitter.PermitsRemove(inotify.Name{Parent: h.NodeId, Name: name}, dir))
}
