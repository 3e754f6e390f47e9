package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/quota"
)

// This file handles the requests that name a node. Each handler checks the mount's restrictions,
// sets aside the daemon's own calls, and calls the component that the request concerns.

// Lookup resolves a name in a directory.
func (f *FS) Lookup(cancel <-chan struct{}, h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	if st := f.access.checkLookup(h); st != fuse.OK {
		return st
	}
	if f.isOwnThread(h.Pid) {
		return f.ownCalls.lookup(h, name, out)
	}
	if st := f.freshness.prepareLookup(h, name); st != fuse.OK {
		return st
	}

	st := f.resolver.lookup(cancel, h, name, out)
	if out.NodeId != 0 {
		f.freshness.noteNameSeen(h.NodeId, name)
		f.freshness.expireAbsentName(h, name)
	}
	return st
}

// Forget releases the state kept for an inode that the kernel has evicted.
func (f *FS) Forget(node, nlookup uint64) {
	switch {
	case nodeid.IsAlias(node):
		f.aliases.Forget(node, nlookup)
		if _, isCached := f.aliases.Get(node); !isCached {
			f.staleSizes.Forget(node)
		}
	case nodeid.IsControl(node):
		f.control.Forget(node, nlookup)
	default:
		f.staleSizes.Forget(node)
	}
}

// GetAttr handles stat(2), and the kernel's own need for a node's attributes.
func (f *FS) GetAttr(cancel <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	if f.isOwnThread(in.Pid) {
		return f.ownCalls.getAttr(in, out)
	}
	if isStandIn(in.NodeId) {
		return f.attributes.standInAttr(in, out)
	}
	if st := f.freshness.prepareGetAttr(&in.InHeader); st != fuse.OK {
		return st
	}
	if f.unreadFiles.hasNode(in.NodeId) {
		return f.attributes.getAttrOfUnreadFile(cancel, in, out)
	}
	return f.attributes.getAttr(in, out)
}

func (f *FS) SetAttr(cancel <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	if st := f.access.checkSetAttr(in); st != fuse.OK {
		return st
	}
	if f.isOwnThread(in.Pid) {
		return f.ownCalls.setAttr(in, out)
	}

	st := f.attributes.setAttr(cancel, in, out)
	if f.unreadFiles.hasNode(in.NodeId) {
		out.SetTimeout(0)
		f.unreadFiles.watchForEmptyCopies(&in.InHeader)
	}
	return st
}

// Access handles access(2) and chdir(2). The kernel sends this request only on mounts where
// permission checks are left to the daemon; see fusemount.Options.
func (f *FS) Access(_ <-chan struct{}, in *fuse.AccessIn) fuse.Status {
	if f.options.Restrictions.isZero() {
		return fuse.ENOSYS
	}
	if in.Mask&permWrite != 0 && f.access.isReadOnly(&in.InHeader, in.NodeId) {
		return readOnlyStatus
	}
	return f.access.checkPermission(&in.InHeader, in.NodeId, in.Mask&7)
}

// Open opens a file and takes the lock that its alias or access mode implies. It may wait for the
// lock, for the final commit of a previously closed descriptor, and for invalidations.
func (f *FS) Open(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if err := f.fence.checkOpen(in); err != nil {
		return status(err, lockCall)
	}
	if st := f.access.checkOpen(in); st != fuse.OK {
		return st
	}
	if f.isOwnThread(in.Pid) {
		return f.ownCalls.open(in, out)
	}

	before := f.host.View()
	if st := f.open(cancel, in, out); st != fuse.OK {
		return st
	}
	h := f.handles.getHandle(out.Fh)
	if h == nil {
		return fuse.OK
	}

	f.reader.trackUnreadFile(h, in.Flags)
	f.unreadFiles.noteChangeDuringOpen(h, before)
	f.unreadFiles.watchForEmptyCopies(&in.InHeader)
	if err := f.fence.guard(h, in); err != nil {
		f.OpenFailed(in.NodeId, out.Fh)
		return status(err, lockCall)
	}
	return fuse.OK
}

// OpenDir opens a directory. The daemon's own threads get no handle, and leave the cached listing
// alone.
func (f *FS) OpenDir(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if st := f.access.checkPermission(&in.InHeader, in.NodeId, permRead); st != fuse.OK {
		return st
	}
	if f.isOwnThread(in.Pid) {
		out.OpenFlags = fuse.FOPEN_KEEP_CACHE
		return fuse.OK
	}
	return f.directories.open(cancel, in, out)
}

func (f *FS) Mknod(_ <-chan struct{}, in *fuse.MknodIn, name string, out *fuse.EntryOut) fuse.Status {
	if st := f.access.checkNewFile(in); st != fuse.OK {
		return st
	}
	if f.isOwnThread(in.Pid) {
		return f.ownCalls.makeStaged(&in.InHeader, name, false, out)
	}
	st := f.changer.mknod(in, name, out)
	return f.freshness.refreshAfterNewName(&in.InHeader, in.NodeId, name, st)
}

func (f *FS) Mkdir(_ <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	if st := f.access.checkNames(&in.InHeader, in.NodeId, ""); st != fuse.OK {
		return st
	}
	if f.isOwnThread(in.Pid) {
		return f.ownCalls.makeStaged(&in.InHeader, name, true, out)
	}
	st := f.changer.mkdir(in, name, out)
	return f.freshness.refreshAfterNewName(&in.InHeader, in.NodeId, name, st)
}

func (f *FS) Link(_ <-chan struct{}, in *fuse.LinkIn, name string, out *fuse.EntryOut) fuse.Status {
	if st := f.access.checkNames(&in.InHeader, in.NodeId, ""); st != fuse.OK {
		return st
	}
	st := f.changer.link(in, name, out)
	return f.freshness.refreshAfterNewName(&in.InHeader, in.NodeId, name, st)
}

func (f *FS) Symlink(_ <-chan struct{}, h *fuse.InHeader, target, name string, out *fuse.EntryOut) fuse.Status {
	if st := f.access.checkNames(h, h.NodeId, ""); st != fuse.OK {
		return st
	}
	st := f.changer.symlink(h, target, name, out)
	return f.freshness.refreshAfterNewName(h, h.NodeId, name, st)
}

func (f *FS) Readlink(_ <-chan struct{}, h *fuse.InHeader) ([]byte, fuse.Status) {
	if st := f.access.checkPermission(h, h.NodeId, 0); st != fuse.OK {
		return nil, st
	}
	if isStandIn(h.NodeId) {
		return nil, f.freshness.refuseStandIn(h)
	}
	return f.resolver.readlink(h)
}

func (f *FS) Unlink(cancel <-chan struct{}, h *fuse.InHeader, name string) fuse.Status {
	if st := f.access.checkNames(h, h.NodeId, name); st != fuse.OK {
		return st
	}
	if f.isOwnThread(h.Pid) {
		return f.ownCalls.removeStaged(h, name, false)
	}
	return f.freshness.refreshAfterRefusal(h, f.changer.unlink(cancel, h, name))
}

func (f *FS) Rmdir(_ <-chan struct{}, h *fuse.InHeader, name string) fuse.Status {
	if st := f.access.checkNames(h, h.NodeId, name); st != fuse.OK {
		return st
	}
	if f.isOwnThread(h.Pid) {
		return f.ownCalls.removeStaged(h, name, true)
	}
	return f.freshness.refreshAfterRefusal(h, f.changer.rmdir(h, name))
}

func (f *FS) Rename(_ <-chan struct{}, in *fuse.RenameIn, oldName, newName string) fuse.Status {
	if st := f.access.checkRename(in, oldName, newName); st != fuse.OK {
		return st
	}
	if f.isOwnThread(in.Pid) {
		return f.ownCalls.moveStaged(in, oldName, newName)
	}
	st := f.changer.rename(in, oldName, newName)
	return f.freshness.refreshAfterNewName(&in.InHeader, in.Newdir, newName, st)
}

func (f *FS) GetXAttr(cancel <-chan struct{}, h *fuse.InHeader, name string, dest []byte) (uint32, fuse.Status) {
	if st := f.access.checkPermission(h, h.NodeId, permRead); st != fuse.OK {
		return 0, st
	}
	return f.xattrs.get(cancel, h, name, dest)
}

func (f *FS) ListXAttr(_ <-chan struct{}, h *fuse.InHeader, dest []byte) (uint32, fuse.Status) {
	if st := f.access.checkPermission(h, h.NodeId, 0); st != fuse.OK {
		return 0, st
	}
	return f.xattrs.list(h, dest)
}

func (f *FS) SetXAttr(_ <-chan struct{}, in *fuse.SetXAttrIn, name string, data []byte) fuse.Status {
	if st := f.access.checkXattrChange(&in.InHeader); st != fuse.OK {
		return st
	}
	return f.xattrs.set(in, name, data)
}

func (f *FS) RemoveXAttr(_ <-chan struct{}, h *fuse.InHeader, name string) fuse.Status {
	if st := f.access.checkXattrChange(h); st != fuse.OK {
		return st
	}
	return f.xattrs.remove(h, name)
}

// FsyncDir waits until this host shows every change that the cluster had committed before the call.
// There is nothing to write, because name operations are durable before they return.
func (f *FS) FsyncDir(_ <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	if nodeid.IsControl(in.NodeId) {
		return fuse.OK
	}
	st := f.freshness.awaitLatestState(&in.InHeader)
	if st == fuse.OK {
		f.freshness.expireCaches(&in.InHeader)
		f.hostMounts.noteSync(process.Tgid(in.Pid))
	}
	return st
}

// StatFs reports the cluster's node and byte limits as the size of the file system.
func (f *FS) StatFs(_ <-chan struct{}, _ *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	v := f.host.View()
	limits := v.Limits()
	nodes, bytes := v.Counts()
	free := func(limit, used uint64) uint64 { return max(limit, used) - used }
	available := limits.Bytes - quota.Limit{Total: limits.Bytes}.Reserve()

	*out = fuse.StatfsOut{
		Bsize:   virtualfile.BlockSize,
		Frsize:  virtualfile.BlockSize,
		Blocks:  limits.Bytes / virtualfile.BlockSize,
		Bfree:   free(limits.Bytes, bytes) / virtualfile.BlockSize,
		Bavail:  free(available, bytes) / virtualfile.BlockSize,
		Files:   limits.Nodes,
		Ffree:   free(limits.Nodes, nodes),
		NameLen: uint32(limits.NameLen),
	}
	return fuse.OK
}

// open passes an OPEN to the component that makes such files.
func (f *FS) open(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if nodeid.IsControl(in.NodeId) {
		return f.generated.openControlFile(cancel, in, out)
	}
	if !nodeid.IsAlias(in.NodeId) {
		return f.opener.openPlain(cancel, in, out)
	}

	a, ok := f.aliases.Get(in.NodeId)
	switch {
	case !ok:
		return fuse.Status(syscall.ESTALE)
	case a.Kind == alias.Requests:
		return f.channels.openRequests(in, a, out)
	case a.Kind == alias.Member:
		return f.generated.openMember(in, a, out)
	case a.Kind != alias.Lock:
		return f.generated.openAlias(cancel, in, a, out)
	case a.Held && in.Flags&syscall.O_ACCMODE != syscall.O_WRONLY:
		return fuse.EINVAL
	case a.Background && a.Create:
		return f.backgroundOpens.open(cancel, in, a, out)
	}
	return f.opener.openAlias(cancel, in, a, out)
}
