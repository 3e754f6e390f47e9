package fs

import (
	"path/filepath"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd/process"
)

// This file keeps a host from passing off its copy of the tree as the truth. The copy lags behind
// the leader's by a moment, and without a lease by any length of time.
//
//	                    with a lease                without one
//	a missing name      waits for the read index    EIO
//	a listing           this host's copy            EIO (see readEntries)
//	an existing name    this host's copy            resolves, so that a request can wait
//	its attributes      this host's copy            see checkAttributeQuery

// catchUpForAbsence must be called before a LOOKUP says that a name is missing. The caller must then
// look for the name again.
//
// The kernel holds the directory's lock meanwhile, which can block other lookups. So the wait ends
// with the operation timeout, and also with the lease unless the caller is creating something.
func (rs *nameResolver) catchUpForAbsence(h *fuse.InHeader, name string) fuse.Status {
	hasLease := rs.host.CheckLease() == nil
	if rs.options.Linearizable || (rs.options.StaleReads && hasLease) {
		return fuse.OK // a linearizable mount has caught up already
	}

	rs.park(h)
	creation, isCreating := process.CreationOf(h.Pid)
	switch {
	case isCreating && rs.isDecidedByLog(h, name, creation):
		return fuse.OK
	case isCreating: // it would wait as long for its MKNOD, even without a lease
		return rs.freshness.awaitLatestState(h)
	}
	return status(rs.host.AwaitLinearizableInLease(rs.call(h, nil)), treeCall)
}

// isDecidedByLog reports whether the kernel will answer the absence of a name with a MKNOD or MKDIR.
// The program then learns nothing from the LOOKUP, and the log finds out whether the name exists, so
// a round trip is saved.
//
// The kernel does not say why it looks up a name. It may also be a missing directory on the way to
// the new file, or the caller may only be allowed to open a file that exists.
func (rs *nameResolver) isDecidedByLog(h *fuse.InHeader, name string, creation process.Creation) bool {
	view := rs.host.View()
	dir := view.Node(h.NodeId)
	if dir == nil || rs.options.Restrictions.ReadOnly || rs.nameRules.checkName(dir.Ino, name) != 0 {
		return false
	}
	path := filepath.Join(rs.kernel.MountPoint(), view.Path(dir.Ino), name)
	return creation.IsOf(path) && rs.permissions.MayMakeFilesIn(rs.call(h, nil), dir)
}

// checkAttributeQuery fails a GETATTR without a lease if the caller has asked for a file's size or
// times, by its path. Only statx(2) says what it asks for. Every other GETATTR must succeed:
//
//   - The kernel sends one to check permissions before an open, and programs call fstat(2) before
//     they lock or read. Those requests are to wait for the cluster.
//   - stat(2) is also how a shell tests whether a file exists, and a shell takes any error for "no".
//     `[ -e FLAG ] || deploy` would deploy, and `[ -f FILE ] && . FILE` would skip the settings.
//   - Directories are on the path of every call, and packages probe the daemon through aliases.
func (at *attributes) checkAttributeQuery(h *fuse.InHeader) fuse.Status {
	err := at.host.CheckView()
	if err == nil || at.isOwnThread(h.Pid) {
		return fuse.OK
	}
	isFile := !nodeid.IsControl(h.NodeId) && !nodeid.IsAlias(h.NodeId) && !at.isDir(nodeid.Resource(h.NodeId))
	if !isFile {
		return fuse.OK
	}
	at.park(h)
	if !process.IsAskingForSizeOrTimes(h.Pid) {
		return fuse.OK
	}
	return status(err, treeCall)
}
