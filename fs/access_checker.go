package fs

import (
	"cmp"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
)

// accessChecker enforces the Restrictions of a mount, if it has any. Such a mount can replace the
// calling user, often root, with a squashed user, as NFS does. The kernel checks only the real
// user's permissions, so accessChecker checks those of the squashed user. That includes search
// permission on every directory above a node, because the kernel can walk a cached path without
// asking the daemon. Requests on an open file need no check, because OPEN has made it.
//
// stat(2) is an exception: it works even without search permission, because the kernel shares its
// cached names among all users.
type accessChecker struct {
	*core
	attributes *attributes
	control    *controldir.FS
	freshness  *freshness
}

// readOnlyStatus is the error for a change through a read-only mount.
const readOnlyStatus = fuse.Status(syscall.EROFS)

// Permission bits for one class of users: owner, group or other.
const (
	permExecute = 1
	permWrite   = 2
	permRead    = 4
)

// checkPermission returns an error if the caller lacks the needed permission bits on a node, or may
// not search the directories above it. Only the squashed user is checked (see [Restrictions]);
// requests from other users always pass.
func (ac *accessChecker) checkPermission(h *fuse.InHeader, node uint64, need uint32) fuse.Status {
	a, st := ac.attrOf(h, node)
	switch {
	case a == nil:
		return st
	case classBits(a, h)&need != need:
		return fuse.EACCES
	}
	return fuse.OK
}

// attrOf returns a node's attributes for a permission check, or EACCES if the caller may not search
// the directories above the node. Only the squashed user needs to be checked (see [Restrictions]).
// For any other user, attrOf returns nil and OK.
func (ac *accessChecker) attrOf(h *fuse.InHeader, node uint64) (*fuse.Attr, fuse.Status) {
	if !ac.options.Restrictions.isSquashed(h.Uid) || ac.isOwnThread(h.Pid) {
		return nil, fuse.OK
	}
	if isStandIn(node) {
		return nil, ac.freshness.refuseStandIn(h)
	}
	if !ac.canStat(h, node) {
		return nil, fuse.EACCES
	}
	in, out := fuse.GetAttrIn{InHeader: *h}, fuse.AttrOut{}
	in.NodeId = node
	if st := ac.attributes.getAttr(&in, &out); st != fuse.OK {
		return nil, st
	}
	return &out.Attr, fuse.OK
}

// canStat reports whether the request's user may search all directories above a node. It always
// returns true for a removed node.
func (ac *accessChecker) canStat(h *fuse.InHeader, node uint64) bool {
	ino := ac.inoOf(node)
	if nodeid.IsControl(node) {
		var ok bool
		if ino, ok = ac.control.Resource(node); !ok {
			return true
		}
	}
	n := ac.host.View().Node(ino)
	return n == nil || n.IsUnlinked() || ac.permissions.VisibilityOf(ac.call(h, nil)).CanStat(ino)
}

// checkNames returns an error if the user may not add or remove entries in a directory. The last
// argument is the name being removed or renamed, or "" if the request only adds a name.
func (ac *accessChecker) checkNames(h *fuse.InHeader, dir uint64, removed string) fuse.Status {
	if ac.isReadOnly(h, dir) {
		return readOnlyStatus
	}
	if st := ac.checkPermission(h, dir, permWrite|permExecute); st != fuse.OK || !ac.options.Restrictions.isSquashed(h.Uid) || removed == "" {
		return st
	}
	view := ac.host.View()
	n := view.Lookup(dir, removed)
	parent := view.Node(dir)
	if n != nil && isProtectedByStickyBit(parent, n, h.Uid) {
		return fuse.EPERM
	}
	return fuse.OK
}

// isReadOnly reports whether a request that modifies the node must be refused because the mount is
// read-only. Files in .lockfs and the daemon's own threads are exempt.
func (ac *accessChecker) isReadOnly(h *fuse.InHeader, node uint64) bool {
	return ac.options.Restrictions.ReadOnly && !nodeid.IsControl(node) && !ac.isOwnThread(h.Pid)
}

// checkSetAttr returns an error if the user may not make these attribute changes. Like chmod(2), it
// also clears the set-group-ID bit in the request if the user is not in the file's group.
func (ac *accessChecker) checkSetAttr(in *fuse.SetAttrIn) fuse.Status {
	if ac.isReadOnly(&in.InHeader, in.NodeId) {
		return readOnlyStatus
	}
	a, st := ac.attrOf(&in.InHeader, in.NodeId)
	if a == nil {
		return st
	}

	owns := in.InHeader.Uid == a.Uid
	writes := classBits(a, &in.InHeader)&permWrite != 0
	_, setsGID := in.GetGID()
	switch {
	case owns && !ac.mayOwnerSetAttr(in, a):
		return fuse.EPERM
	case !owns && !mayNonOwnerSetAttr(in, a, writes):
		return fuse.EPERM
	case in.Valid&(fuse.FATTR_SIZE|fuse.FATTR_FH) == fuse.FATTR_SIZE && !writes:
		return fuse.EACCES
	}

	if owns && a.Gid != ac.options.Restrictions.GID && !setsGID {
		in.Mode &^= syscall.S_ISGID // as chmod(2) does for a user outside the group
	}
	return fuse.OK
}

// mayOwnerSetAttr reports whether the owner of a file with the attributes a may make the requested
// changes of user and group.
func (ac *accessChecker) mayOwnerSetAttr(in *fuse.SetAttrIn, a *fuse.Attr) bool {
	if uid, setsUID := in.GetUID(); setsUID && uid != a.Uid {
		return false
	}
	gid, setsGID := in.GetGID()
	return !setsGID || gid == a.Gid || gid == ac.options.Restrictions.GID
}

// checkOpen returns an error if the user may not open the file with these flags. As on NFS, the
// owner may always open it. This is needed because open(2) with O_CREAT can grant more access than
// the new file's permission bits do. It is safe because the owner could change those bits anyway.
func (ac *accessChecker) checkOpen(in *fuse.OpenIn) fuse.Status {
	if ac.options.Restrictions.isZero() {
		return fuse.OK
	}
	if nodeid.IsControl(in.NodeId) && ac.control.IsAdministrative(in.NodeId) {
		return fuse.EACCES
	}

	alias, _ := ac.aliases.Get(in.NodeId)
	if alias.isForRequests() {
		return ac.checkPermission(&in.InHeader, alias.target.dir, permExecute) // each request checks the rest
	}

	need := [4]uint32{permRead, permWrite, permRead | permWrite, permRead | permWrite}[in.Flags&syscall.O_ACCMODE]
	if in.Flags&syscall.O_TRUNC != 0 {
		need |= permWrite
	}
	if need&permWrite != 0 && ac.isReadOnly(&in.InHeader, in.NodeId) {
		return readOnlyStatus
	}

	if alias.Create {
		return ac.checkPermission(&in.InHeader, alias.target.dir, permExecute) // OPEN checks the rest
	}
	a, st := ac.attrOf(&in.InHeader, in.NodeId)
	if a != nil && in.Uid != a.Uid && classBits(a, &in.InHeader)&need != need {
		return fuse.EACCES
	}
	return st
}

// checkMovedDir returns an error if a rename moves a directory to a new parent and the user may not
// write to the moved directory. Write permission is required because its ".." entry changes.
func (ac *accessChecker) checkMovedDir(in *fuse.RenameIn, name string) fuse.Status {
	if n := ac.host.View().Lookup(in.NodeId, name); n != nil && n.Dir && in.Newdir != in.NodeId {
		return ac.checkPermission(&in.InHeader, n.Ino, permWrite)
	}
	return fuse.OK
}

func (ac *accessChecker) checkXattrChange(h *fuse.InHeader) fuse.Status {
	if ac.isReadOnly(h, h.NodeId) {
		return readOnlyStatus
	}
	if n := ac.host.View().Node(h.NodeId); ac.options.Restrictions.isSquashed(h.Uid) && permission.IsSticky(n) && h.Uid != n.UID {
		return fuse.EPERM
	}
	return ac.checkPermission(h, h.NodeId, permWrite)
}

// checkLookup checks search permission only in .lockfs and below, where names are never cached and
// so every access causes a LOOKUP. Elsewhere the check would be ineffective, because a name that
// one user has looked up is cached for all users.
func (ac *accessChecker) checkLookup(h *fuse.InHeader) fuse.Status {
	if !nodeid.IsControl(h.NodeId) {
		return fuse.OK
	}
	return ac.checkPermission(h, h.NodeId, permExecute)
}

// checkNewFile is like checkNames, for a MKNOD. It also clears the set-group-ID bit in the request
// if the file gets a group that the user is not in.
func (ac *accessChecker) checkNewFile(in *fuse.MknodIn) fuse.Status {
	if st := ac.checkNames(&in.InHeader, in.NodeId, ""); st != fuse.OK || !ac.options.Restrictions.isSquashed(in.Uid) {
		return st
	}
	dir := ac.node(in.NodeId)
	isGroupInherited := dir != nil && dir.Perm&syscall.S_ISGID != 0
	if isGroupInherited && dir.GID != ac.options.Restrictions.GID {
		in.Mode &^= syscall.S_ISGID
	}
	return fuse.OK
}

func (ac *accessChecker) checkRename(in *fuse.RenameIn, oldName, newName string) fuse.Status {
	return cmp.Or(
		ac.checkNames(&in.InHeader, in.NodeId, oldName),
		ac.checkNames(&in.InHeader, in.Newdir, newName),
		ac.checkMovedDir(in, oldName),
	)
}

// classBits returns the permission bits that apply to the user of a request.
func classBits(a *fuse.Attr, h *fuse.InHeader) uint32 {
	switch {
	case h.Uid == a.Uid:
		return a.Mode >> 6 & 7
	case h.Gid == a.Gid:
		return a.Mode >> 3 & 7
	}
	return a.Mode & 7
}

// mayNonOwnerSetAttr reports whether a user who does not own a file with the attributes a may make
// the requested changes of user, group, mode and times.
func mayNonOwnerSetAttr(in *fuse.SetAttrIn, a *fuse.Attr, mayWrite bool) bool {
	_, setsUID := in.GetUID()
	_, setsGID := in.GetGID()
	if setsUID || setsGID {
		return false
	}
	// A non-owner may clear the set-ID bits, because the kernel does so before a truncation.
	if mode, setsMode := in.GetMode(); setsMode && (!mayWrite || !dropsOnlySetIDBits(a.Mode, mode)) {
		return false
	}
	if in.Valid&(fuse.FATTR_ATIME|fuse.FATTR_MTIME) == 0 {
		return true
	}
	isCurrentTime := in.Valid&(fuse.FATTR_ATIME_NOW|fuse.FATTR_MTIME_NOW) != 0
	return mayWrite && isCurrentTime
}

// dropsOnlySetIDBits reports whether the only difference between the modes is that newMode clears
// the set-user-ID bit, the set-group-ID bit or both.
func dropsOnlySetIDBits(oldMode, newMode uint32) bool {
	changed := (oldMode ^ newMode) & 0o7777
	return changed != 0 && changed&^(oldMode&(syscall.S_ISUID|syscall.S_ISGID)) == 0
}
