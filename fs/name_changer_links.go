package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file implements hard and symbolic links; see lockd/state/link.go. All mount views show both
// kinds.
//
// A symbolic link can point anywhere, even outside the mount, where an open takes no lock, and no
// lock prevents it from being replaced. Symbolic links are therefore not followed where a name
// identifies a lock: in the lock and dlmfs views, among slots, and below a fence. The kernel
// follows a link only through READLINK and never caches the target, so nameResolver.readlink
// enforces this rule. Only aliases need a separate check.

// link creates a hard link. The new name must be in the same directory as the existing one.
func (nc *nameChanger) link(in *fuse.LinkIn, name string, out *fuse.EntryOut) fuse.Status {
	if isStandIn(in.Oldnodeid) {
		return nc.freshness.refuseStandIn(&in.InHeader)
	}
	view := nc.host.View()
	if !nc.rules.hasLinks || nodeid.IsControl(in.Oldnodeid) || nodeid.IsLockFile(in.Oldnodeid) {
		return fuse.EPERM
	}

	st := fuse.Status(syscall.ESTALE)
	if n := view.Node(in.Oldnodeid); n != nil && !n.IsUnlinked() {
		if !nc.mayLink(&in.InHeader, view, n) {
			return fuse.EPERM
		}
		st = nc.makeName(&in.InHeader, name, &statepb.Make{Link: n.Ino}, out)
	}

	// The file has been removed. The first ESTALE makes the kernel retry with a fresh lookup.
	if st == fuse.Status(syscall.ESTALE) {
		if _, repeated := nc.staleCalls.Get(in.Pid); !repeated {
			nc.staleCalls.Add(in.Pid)
			return st
		}
		st = fuse.ENOENT
	}
	nc.staleCalls.RemoveAndRelease(in.Pid)
	return st
}

// mayLink reports whether the calling user may create a hard link to n. Links count against the
// quota of the file's owner, so other users could exhaust that quota. mayLink therefore applies the
// rule of the fs.protected_hardlinks sysctl even if that sysctl is off.
//
// In a sticky directory, the user must also be allowed to remove the new name. A link has the same
// owner as its file, so anyone could otherwise bypass the ownership check in isAliasOfOtherUser.
func (nc *nameChanger) mayLink(h *fuse.InHeader, view *state.View, n *state.Node) bool {
	const setGID = syscall.S_ISGID | syscall.S_IXGRP
	switch dir := view.Node(n.Parent); {
	case h.Uid == 0 || h.Uid == n.UID:
		return true
	case permission.IsSticky(dir) && h.Uid != dir.UID, n.Symlink, n.Perm&syscall.S_ISUID != 0, n.Perm&setGID == setGID:
		return false
	}
	return nc.permissions.OnFile(nc.call(h, nil), n, 0) == permission.All
}

func (nc *nameChanger) symlink(h *fuse.InHeader, target, name string, out *fuse.EntryOut) fuse.Status {
	if !nc.rules.hasLinks || nc.host.View().LocksProtectNamesIn(h.NodeId) {
		return fuse.EPERM
	}
	return nc.makeName(h, name, &statepb.Make{Target: []byte(target), Perm: 0o777}, out)
}
