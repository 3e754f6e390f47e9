package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// makeDlmfsName creates a dlmfs domain (a directory) or a lock file in a domain. In the dlmfs view,
// each host has its own set of names. If the name already exists, but only on other hosts, it is
// added to this host's set too.
func (nc *nameChanger) makeDlmfsName(h *fuse.InHeader, name string, perm uint32, dir bool, out *fuse.EntryOut) fuse.Status {
	if errno := nc.rules.checkNewName(name, dir, h.NodeId == rootIno); errno != 0 {
		return fuse.Status(errno)
	}

	for {
		n := nc.dlmfs.nodeOfOtherHosts(h.NodeId, name)
		if n == nil {
			st := nc.makeName(h, name, &statepb.Make{Perm: perm, Dir: dir}, out)
			switch n = nc.dlmfs.nodeOfOtherHosts(h.NodeId, name); {
			case st == fuse.OK:
				nc.hostMounts.dlmfsNames.Acquire(nc.call(h, nil), out.NodeId, true)
				return fuse.OK
			case n == nil:
				return st
			}
		}

		if !dir && !nc.nameRules.mayOpenExisting(h, n) {
			return fuse.EACCES
		}
		if nc.hostMounts.dlmfsNames.Acquire(nc.call(h, nil), n.Ino, true) {
			nc.dlmfs.expireAtOtherMounts(h.NodeId, name)
			nc.attributes.fillEntry(out, n.Ino, n)
			return fuse.OK
		}
	}
}

// removeDlmfsName removes a dlmfs domain (a directory) or lock file, as seen from this host. In the
// dlmfs view, each host claims the names that it uses, and a removal drops only this host's claim.
// The node stays in the tree while another host claims it, uses it, or claims a file inside it.
func (nc *nameChanger) removeDlmfsName(h *fuse.InHeader, name string, dir bool) fuse.Status {
	names := nc.hostMounts.dlmfsNames
	n := nc.host.View().Lookup(h.NodeId, name)
	switch {
	case n == nil || names.IsRemoved(n.Ino):
		nc.expireName(h.NodeId, name)
		return fuse.ENOENT
	case dir && nc.dlmfs.hasNamesIn(n.Ino):
		return fuse.Status(syscall.ENOTEMPTY)
	case names.IsInUse(n.Ino) && (!nc.freshness.awaitOtherMounts(nc.call(h, nil), n.Ino) || names.IsInUse(n.Ino)):
		// The name is still in use, even though the other mounts have had time to handle their
		// pending RELEASEs. See retryBusy.
		return fuse.Status(syscall.EBUSY)
	}

	names.Remove(n.Ino)
	switch st := nc.removeName(h, name, dir); st {
	case fuse.OK, fuse.ENOENT: // ENOENT: another host removed the node concurrently
	case fuse.Status(syscall.EBUSY), fuse.Status(syscall.ENOTEMPTY):
		if names.IsInUse(n.Ino) {
			names.Acquire(nc.call(h, nil), n.Ino, true)
			return st
		}
	default:
		names.Acquire(nc.call(h, nil), n.Ino, true)
		return st
	}

	nc.dlmfs.expireAtOtherMounts(h.NodeId, name)
	return fuse.OK
}
