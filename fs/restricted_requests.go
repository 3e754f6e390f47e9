package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/rights"
)

// This file answers the requests that need a permission, for a mount with restrictions. Requests with a handle need none: the OPEN has
// checked it.

// Lookup checks the names below .lockfs, which the kernel does not cache.
func (r restrictedFS) Lookup(cancel <-chan struct{}, h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	if nodeid.IsControl(h.NodeId) {
		if st := r.check(h, h.NodeId, mayExecute); st != fuse.OK {
			return st
		}
	}
	return r.dispatcher.Lookup(cancel, h, name, out)
}

func (r restrictedFS) Open(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if st := r.checkOpen(in); st != fuse.OK {
		return st
	}
	return r.dispatcher.Open(cancel, in, out)
}

func (r restrictedFS) OpenDir(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if st := r.check(&in.InHeader, in.NodeId, mayList); st != fuse.OK {
		return st
	}
	return r.dispatcher.OpenDir(cancel, in, out)
}

// Access answers access(2) and chdir(2). The kernel sends it only if it checks no permissions itself, see fusemount.Options.
func (r restrictedFS) Access(_ <-chan struct{}, in *fuse.AccessIn) fuse.Status {
	if in.Mask&mayChange != 0 && r.isReadOnly(&in.InHeader, in.NodeId) {
		return readOnlyStatus
	}
	return r.check(&in.InHeader, in.NodeId, in.Mask&7)
}

func (r restrictedFS) SetAttr(cancel <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	if st := r.checkSetAttr(in); st != fuse.OK {
		return st
	}
	return r.dispatcher.SetAttr(cancel, in, out)
}

func (r restrictedFS) Mknod(cancel <-chan struct{}, in *fuse.MknodIn, name string, out *fuse.EntryOut) fuse.Status {
	if st := r.checkNames(&in.InHeader, in.NodeId, ""); st != fuse.OK {
		return st
	}
	if dir := r.node(in.NodeId); r.isSquashed(in.Uid) && dir != nil && dir.Perm&syscall.S_ISGID != 0 && dir.GID != r.GID {
		in.Mode &^= syscall.S_ISGID // the file gets a group that the user is not in
	}
	return r.dispatcher.Mknod(cancel, in, name, out)
}

func (r restrictedFS) Mkdir(cancel <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	if st := r.checkNames(&in.InHeader, in.NodeId, ""); st != fuse.OK {
		return st
	}
	return r.dispatcher.Mkdir(cancel, in, name, out)
}

func (r restrictedFS) Link(cancel <-chan struct{}, in *fuse.LinkIn, name string, out *fuse.EntryOut) fuse.Status {
	if st := r.checkNames(&in.InHeader, in.NodeId, ""); st != fuse.OK {
		return st
	}
	return r.dispatcher.Link(cancel, in, name, out)
}

func (r restrictedFS) Symlink(cancel <-chan struct{}, h *fuse.InHeader, target, name string, out *fuse.EntryOut) fuse.Status {
	if st := r.checkNames(h, h.NodeId, ""); st != fuse.OK {
		return st
	}
	return r.dispatcher.Symlink(cancel, h, target, name, out)
}

func (r restrictedFS) Readlink(cancel <-chan struct{}, h *fuse.InHeader) ([]byte, fuse.Status) {
	if st := r.check(h, h.NodeId, 0); st != fuse.OK {
		return nil, st
	}
	return r.dispatcher.Readlink(cancel, h)
}

func (r restrictedFS) Unlink(cancel <-chan struct{}, h *fuse.InHeader, name string) fuse.Status {
	if st := r.checkNames(h, h.NodeId, name); st != fuse.OK {
		return st
	}
	return r.dispatcher.Unlink(cancel, h, name)
}

func (r restrictedFS) Rmdir(cancel <-chan struct{}, h *fuse.InHeader, name string) fuse.Status {
	if st := r.checkNames(h, h.NodeId, name); st != fuse.OK {
		return st
	}
	return r.dispatcher.Rmdir(cancel, h, name)
}

func (r restrictedFS) Rename(cancel <-chan struct{}, in *fuse.RenameIn, oldName, newName string) fuse.Status {
	for _, st := range []fuse.Status{
		r.checkNames(&in.InHeader, in.NodeId, oldName), r.checkNames(&in.InHeader, in.Newdir, newName), r.checkMovedDir(in, oldName),
	} {
		if st != fuse.OK {
			return st
		}
	}
	return r.dispatcher.Rename(cancel, in, oldName, newName)
}

func (r restrictedFS) GetXAttr(cancel <-chan struct{}, h *fuse.InHeader, name string, dest []byte) (uint32, fuse.Status) {
	if st := r.check(h, h.NodeId, mayList); st != fuse.OK {
		return 0, st
	}
	return r.dispatcher.GetXAttr(cancel, h, name, dest)
}

func (r restrictedFS) ListXAttr(cancel <-chan struct{}, h *fuse.InHeader, dest []byte) (uint32, fuse.Status) {
	if st := r.check(h, h.NodeId, 0); st != fuse.OK {
		return 0, st
	}
	return r.dispatcher.ListXAttr(cancel, h, dest)
}

func (r restrictedFS) SetXAttr(cancel <-chan struct{}, in *fuse.SetXAttrIn, name string, data []byte) fuse.Status {
	if st := r.checkXattrChange(&in.InHeader); st != fuse.OK {
		return st
	}
	return r.dispatcher.SetXAttr(cancel, in, name, data)
}

func (r restrictedFS) RemoveXAttr(cancel <-chan struct{}, h *fuse.InHeader, name string) fuse.Status {
	if st := r.checkXattrChange(h); st != fuse.OK {
		return st
	}
	return r.dispatcher.RemoveXAttr(cancel, h, name)
}

func (r restrictedFS) checkXattrChange(h *fuse.InHeader) fuse.Status {
	if r.isReadOnly(h, h.NodeId) {
		return readOnlyStatus
	}
	if n := r.host.View().Node(h.NodeId); r.isSquashed(h.Uid) && rights.IsSticky(n) && h.Uid != n.UID {
		return fuse.EPERM
	}
	return r.check(h, h.NodeId, mayChange)
}
