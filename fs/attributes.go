package fs

import (
	"cmp"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// attributes serves what stat(2) shows of a node, and the calls that change it.
type attributes struct {
	*core
	control     *controldir.FS
	dlmfs       *dlmfsView
	freshness   *freshness
	rangeOwners *rangeOwners
	sizes       *kernelSizes
	staleCalls  *staleCalls
	unlinked    *unlinkedFiles
	unreadFiles *unreadFiles
	writer      *valueWriter
}

const (
	// oneLink is the link count of a node with one name. Directories report it too, which tells
	// find(1) that the link count says nothing about the number of subdirectories.
	oneLink = 1

	// maxCacheTime limits how long the kernel may cache names and attributes, however long the
	// lease is.
	maxCacheTime = time.Minute
)

// getAttr handles stat(2). The kernel is not allowed to cache the size of an uncommitted value,
// because that value may still be discarded.
func (at *attributes) getAttr(in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	if st := at.checkAttributeQuery(&in.InHeader); st != fuse.OK {
		return st
	}
	if in.Flags()&fuse.FUSE_GETATTR_FH != 0 {
		if h := at.handles.getHandle(in.Fh()); h != nil {
			if st := at.sizes.prepareSeekToEnd(h, &in.InHeader); st != fuse.OK {
				return st
			}
		}
	}
	st := at.replyAttr(in, out)
	if st == fuse.OK && out.Timeout() == 0 {
		at.sizes.showCallersSize(in, &out.Attr)
	}
	return st
}

// replyAttr fills in a node's attributes, with the size that the kernel should have.
func (at *attributes) replyAttr(in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	if nodeid.IsControl(in.NodeId) {
		return at.control.GetAttr(at.call(&in.InHeader, nil), in.NodeId, out)
	}
	if st := at.checkStat(&in.InHeader); st != fuse.OK {
		return st
	}
	if nodeid.IsAlias(in.NodeId) {
		if !at.aliasAttr(in.NodeId, &out.Attr) {
			return fuse.Status(syscall.ESTALE)
		}
		return fuse.OK
	}

	n, links := at.node(in.NodeId), uint32(state.MaxNames)
	if n == nil {
		var errno syscall.Errno
		if n, errno = at.staleCalls.removedNodeForAttr(&in.InHeader); errno != 0 {
			return fuse.Status(errno)
		}
		links = 0
	}

	at.fillAttr(&out.Attr, in.NodeId, n)
	out.Nlink = min(out.Nlink, links)
	if _, uncommitted := at.sizes.writersSize(in.NodeId, n.Ino); !uncommitted {
		out.SetTimeout(at.cacheTime())
	}
	return fuse.OK
}

// fillAttr fills a with the attributes of n. If node is the node ID of a directory's .lock file, it
// reports the attributes of that file instead of the directory's.
//
// The ctime increases with every change (see state.Node), so a program that finds it unchanged
// knows that its cached copy of the value is current. Once the lease has expired, the ctime is
// reported as 0, which matches no cached copy.
func (at *attributes) fillAttr(a *fuse.Attr, node uint64, n *state.Node) {
	*a = fuse.Attr{
		Ino:     node,
		Nlink:   oneLink,
		Blksize: virtualfile.BlockSize,
		Owner:   fuse.Owner{Uid: n.UID, Gid: n.GID},
	}
	a.Atime, a.Atimensec = splitTime(n.Atime)
	a.Mtime, a.Mtimensec = splitTime(n.Mtime)
	if at.host.CheckLease() == nil {
		a.Ctime, a.Ctimensec = splitTime(n.Ctime)
	}

	switch {
	case nodeid.IsLockFile(node):
		a.Mode = syscall.S_IFREG | permission.ResourcePerm(n)
	case n.Dir:
		a.Mode = syscall.S_IFDIR | n.Perm
		return
	default:
		a.Mode = fileType(n) | n.Perm
		a.Nlink += uint32(len(n.Links))
		if n.IsUnlinked() {
			a.Nlink = 0
		}
	}

	setAttrSize(a, at.sizes.kernelSize(node, n))
}

func setAttrSize(a *fuse.Attr, size uint64) {
	a.Size = size
	a.Blocks = (size + 511) / 512
}

// splitTime splits nanoseconds since the epoch into seconds and nanoseconds.
func splitTime(ns int64) (sec uint64, nsec uint32) {
	s, rest := ns/1e9, ns%1e9
	if rest < 0 {
		s, rest = s-1, rest+1e9
	}
	return uint64(s), uint32(rest)
}

// fileType returns the file type bits of a node's st_mode.
func fileType(n *state.Node) uint32 {
	switch {
	case n.Dir:
		return syscall.S_IFDIR
	case n.Symlink:
		return syscall.S_IFLNK
	}
	return syscall.S_IFREG
}

// entryAttrTime limits how long the kernel caches attributes that arrive with a directory entry.
// Attributes from GETATTR are cached for the whole lease instead.
//
// The limit is a safety net for attributes that change while the reply is in flight. The kernel
// ignores invalidations for an inode that it has not cached yet, so an invalidation waits for
// lookups in the node's directory. If the node has moved twice, however, it may wait on the wrong
// directory, and the stale attributes stay cached until they expire.
const entryAttrTime = time.Second

// fillEntry fills in the reply to a LOOKUP or MKNOD of a node.
func (at *attributes) fillEntry(out *fuse.EntryOut, node uint64, n *state.Node) {
	at.kernelCache.NoteNamed(n.Ino)
	if n.Dir {
		at.kernelCache.NoteDir(n.Ino)
		// Changes made before NoteDir cause no invalidation, so read the node again.
		n = cmp.Or(at.host.View().Node(n.Ino), n)
	}

	out.NodeId = node
	out.Generation = at.dlmfs.generation(node)
	valid := at.cacheTime()
	// Don't cache a name that looks like an alias, because a change to another name could turn it
	// into one. With hard links, any of the names might look like one.
	if !at.rules.hasAliases || (Resource(n.Name) == n.Name && len(n.Links) == 0) {
		out.SetEntryTimeout(valid)
	}

	// An invalidation waits for in-flight LOOKUPs of only one name, so the attributes of a file
	// with hard links must not be cached.
	if _, uncommitted := at.sizes.writersSize(node, n.Ino); !uncommitted && len(n.Links) == 0 && !at.unreadFiles.hasNode(node) {
		out.SetAttrTimeout(min(valid, entryAttrTime))
	}
	at.fillAttr(&out.Attr, node, n)
}

// aliasAttr fills attr with the attributes of the alias that has the given node ID. It returns
// false if the ID is unknown or, except for an event stream, if the alias's target is gone.
func (at *attributes) aliasAttr(id uint64, attr *fuse.Attr) bool {
	a, ok := at.aliases.Get(id)
	if !ok {
		return false
	}
	if !at.fillAliasAttr(attr, a) {
		// A stream has its last lines to deliver, and cat(1) and bash call fstat(2) before they read.
		*attr = fuse.Attr{Ino: id, Mode: syscall.S_IFREG | 0o444, Blksize: virtualfile.BlockSize}
		return a.Kind == alias.Events || a.Kind == alias.Follow
	}
	at.setAliasID(attr, id, a)
	return true
}

// fillAliasAttr fills in all attributes of an alias except the inode number. They are based on
// those of the underlying file, with permission bits that show who may use the alias.
//
// An alias with the create option may have no file yet. It then gets placeholder attributes, which
// require the file's directory to exist. The result is false if there is nothing to take the
// attributes from.
func (at *attributes) fillAliasAttr(a *fuse.Attr, al aliasNode) bool {
	if al.isForRequests() {
		fillChannelAttr(a, al)
		return true
	}
	n := at.node(al.node)
	if n == nil {
		dir := at.node(al.target.dir)
		if dir != nil {
			at.fillPlaceholderAttr(a, dir)
		}
		return dir != nil
	}
	at.fillAttr(a, al.node, n)
	a.Mode = syscall.S_IFREG | permission.AliasPerm(permission.ResourcePerm(n), al.NeededPermissions())
	if al.Kind != alias.Lock {
		virtualfile.ShowSize(a)
	}
	return true
}

// setAliasID completes the attributes from fillAliasAttr with those of the alias's own inode.
func (at *attributes) setAliasID(attr *fuse.Attr, id uint64, a aliasNode) {
	attr.Ino = id
	if n := at.node(a.node); n != nil && a.Kind == alias.Lock {
		setAttrSize(attr, at.sizes.kernelSize(id, n))
	}
}

// fillPlaceholderAttr fills attr for an alias whose file does not exist yet. The permission bits
// allow everyone to read and write, so that the kernel forwards every user's OPEN to the daemon.
// The owner is the directory's owner, because fs.protected_regular would refuse O_CREAT on anybody
// else's file in a sticky directory.
func (at *attributes) fillPlaceholderAttr(attr *fuse.Attr, dir *state.Node) {
	at.fillAttr(attr, dir.Ino, dir)
	attr.Mode = syscall.S_IFREG | 0o666
}

// fillChannelAttr lets everyone through, because each request is checked by itself.
func fillChannelAttr(attr *fuse.Attr, a aliasNode) {
	*attr = fuse.Attr{Nlink: oneLink, Blksize: virtualfile.BlockSize, Mode: syscall.S_IFREG | 0o666}
	if a.isDirectory() {
		attr.Mode = syscall.S_IFDIR | 0o111
	}
}

// lockBitOf returns the bit that turns a directory's node ID into the ID of its .lock file, or 0 if
// n is not a directory.
func lockBitOf(n *state.Node) uint64 {
	if n.Dir {
		return nodeid.LockFileBit
	}
	return 0
}

// standInAttr handles a GETATTR for a stand-in. A caller that is known to be in rename(2) gets the
// attributes of the real node, because it holds the lock that refuseStandIn would wait for.
func (at *attributes) standInAttr(in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	at.park(&in.InHeader)
	if isInRename, _ := process.IsInRename(in.Pid); !isInRename {
		return at.freshness.refuseStandIn(&in.InHeader)
	}

	n := at.host.View().Node(in.NodeId & standInInoMask)
	if n == nil {
		return fuse.Status(syscall.ESTALE)
	}
	at.fillAttr(&out.Attr, n.Ino, n)
	return fuse.OK
}
