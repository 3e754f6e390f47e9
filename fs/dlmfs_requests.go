package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/dlmfs"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file answers the requests for names in the view dlmfs, where each host has its own names:
// see dlmfs.Names.

// acquireName gives this host a name that a program looks up, if the program may keep it. It
// returns false if the name is removed on this host. The daemon's own calls acquire no names, since
// they only repeat what other hosts do.
func (f *FS) acquireName(h *fuse.InHeader, parent uint64, name string) bool {
	view := f.host.View()
	n := view.Lookup(parent, name)
	if n == nil || !dlmfs.IsInDomain(view, n) {
		return true // there is no such name to acquire
	}
	c := f.call(h, nil)
	if f.isOwnThread(h.Pid) || !f.mayKeepName(c, n) {
		return !f.hostMounts.dlmfsNames.IsRemoved(n.Ino)
	}
	return f.hostMounts.dlmfsNames.Acquire(c, n.Ino, false)
}

// mayKeepName reports whether a caller may give this host the name of a node. The lock of a name
// outlasts the process, as a persistent lock does. So it needs write permission too, and a mount
// that is not read-only.
func (f *FS) mayKeepName(c *lockd.Call, n *state.Node) bool {
	v := f.permissions.VisibilityOf(c)
	return !f.options.Restrictions.ReadOnly && v.CanStat(n.Ino) && v.User.OnNode(n).Includes(permission.Write)
}

// mayAcquireName reports whether the next look at a node must reach the daemon, since it may give
// this host the name.
func (f *FS) mayAcquireName(view *state.View, n *state.Node) bool {
	return f.rules.hasDomains && !f.options.Restrictions.ReadOnly && dlmfs.IsInDomain(view, n) && !f.hostMounts.dlmfsNames.Has(n.Ino)
}

// isListed reports whether a listing contains a node: in the view dlmfs only if this host has the
// name.
func (f *FS) isListed(ino uint64) bool {
	return !f.rules.hasDomains || f.hostMounts.dlmfsNames.Has(ino)
}

// generation returns the generation number of a node for the kernel.
func (f *FS) generation(node uint64) uint64 {
	if !f.rules.hasDomains || nodeid.IsAlias(node) {
		return 1
	}
	return f.hostMounts.dlmfsNames.Generation(nodeid.Resource(node))
}

// makeDlmfsName makes a domain, or a lock in a domain. If the name exists on other hosts only, this
// host acquires it too.
func (f *FS) makeDlmfsName(h *fuse.InHeader, name string, perm uint32, dir bool, out *fuse.EntryOut) fuse.Status {
	if errno := f.rules.checkNewName(name, dir, h.NodeId == rootIno); errno != 0 {
		return fuse.Status(errno)
	}
	for {
		n := f.nodeOfOtherHosts(h.NodeId, name)
		if n == nil {
			st := f.makeName(h, name, &statepb.Make{Perm: perm, Dir: dir}, out)
			switch n = f.nodeOfOtherHosts(h.NodeId, name); {
			case st == fuse.OK:
				f.hostMounts.dlmfsNames.Acquire(f.call(h, nil), out.NodeId, true)
				return fuse.OK
			case n == nil:
				return st
			}
		}
		if !dir && !f.mayOpenExisting(h, n) {
			return fuse.EACCES
		}
		if f.hostMounts.dlmfsNames.Acquire(f.call(h, nil), n.Ino, true) {
			f.expireAtOtherMounts(h.NodeId, name)
			f.fillEntry(out, n.Ino, n)
			return fuse.OK
		}
	}
}

// nodeOfOtherHosts returns the node of a name that is in the tree and that this host does not have,
// else nil.
func (f *FS) nodeOfOtherHosts(parent uint64, name string) *state.Node {
	n := f.host.View().Lookup(parent, name)
	if n == nil || f.hostMounts.dlmfsNames.Has(n.Ino) {
		return nil
	}
	return n
}

// removeDlmfsName removes a domain, or a lock in a domain, on this host. The node remains in the
// tree if other hosts have the name or use the node, and if other hosts have names in the domain.
func (f *FS) removeDlmfsName(h *fuse.InHeader, name string, dir bool) fuse.Status {
	names := f.hostMounts.dlmfsNames
	n := f.host.View().Lookup(h.NodeId, name)
	switch {
	case n == nil || names.IsRemoved(n.Ino):
		f.expireName(h.NodeId, name)
		return fuse.ENOENT
	case dir && f.hasNamesIn(n.Ino):
		return fuse.Status(syscall.ENOTEMPTY)
	case names.IsInUse(n.Ino) && (!f.awaitOtherMounts(f.call(h, nil), n.Ino) || names.IsInUse(n.Ino)):
		// see retryBusy
		return fuse.Status(syscall.EBUSY)
	}
	names.Remove(n.Ino)
	switch st := f.removeName(h, name, dir); st {
	case fuse.OK, fuse.ENOENT: // ENOENT: another host has removed the node at the same time
	case fuse.Status(syscall.EBUSY), fuse.Status(syscall.ENOTEMPTY):
		if names.IsInUse(n.Ino) {
			names.Acquire(f.call(h, nil), n.Ino, true)
			return st
		}
	default:
		names.Acquire(f.call(h, nil), n.Ino, true)
		return st
	}
	f.expireAtOtherMounts(h.NodeId, name)
	return fuse.OK
}

// hasNamesIn reports whether this host has names in a domain.
func (f *FS) hasNamesIn(domain uint64) bool {
	for n := range f.host.View().ReadDir(domain, "") {
		if f.hostMounts.dlmfsNames.Has(n.Ino) {
			return true
		}
	}
	return false
}

// expireAtOtherMounts makes the kernel look a name up again at the host's other mounts of the view
// dlmfs.
func (f *FS) expireAtOtherMounts(parent uint64, name string) {
	for _, g := range f.hostMounts.all() {
		if g != f && g.rules.hasDomains {
			g.expireName(parent, name)
		}
	}
}
