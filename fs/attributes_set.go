package fs

import (
	"math"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// setAttr changes a node's mode, owner, times or size. The kernel has already checked the caller's
// permissions.
func (at *attributes) setAttr(cancel <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	if isStandIn(in.NodeId) {
		return at.freshness.refuseStandIn(&in.InHeader)
	}
	if nodeid.IsControl(in.NodeId) {
		return fuse.EPERM
	}

	node := in.NodeId
	if nodeid.IsAlias(node) {
		a, ok := at.aliases.Get(node)
		if !ok {
			return fuse.Status(syscall.ESTALE)
		}
		if a.isForRequests() || !at.mayTouchByAlias(in, a) {
			return fuse.EACCES
		}
		node = a.node
		if a.Kind == alias.Lock && a.Mode.Writes() && !nodeid.IsLockFile(node) {
			in = withoutModeAndOwner(in)
		}
	}
	if nodeid.IsLockFile(node) || nodeid.IsAlias(in.NodeId) {
		if in.Valid&(fuse.FATTR_MODE|fuse.FATTR_UID|fuse.FATTR_GID) != 0 {
			return fuse.EPERM
		}
	}

	if in.Valid&fuse.FATTR_SIZE != 0 {
		if st := at.setSize(cancel, in, nodeid.Resource(node)); st != fuse.OK {
			return st
		}
	}

	if op := setAttrCommand(in, nodeid.Resource(node)); op != nil {
		setsTimes := (op.Atime != nil || op.Mtime != nil) && in.Valid&fuse.FATTR_SIZE == 0
		op.ByWriter = setsTimes && at.openNodes.HasWriter(op.Ino)
		if op.Mtime != nil {
			at.hostMounts.prepareExplicitTime(op.Ino, func() { at.park(&in.InHeader) })
		}
		c := at.call(&in.InHeader, nil)
		if nodeid.IsLockFile(node) {
			// This also changes the directory's own attributes, which the kernel doesn't know.
			// Clearing the origin makes this mount receive an invalidation like every other mount.
			c.Origin = nil
		}
		err := at.unlinked.retryWithRetention(c, op.Ino, func() error {
			_, err := at.host.Execute(c, &statepb.Command{Op: &statepb.Command_SetAttr{SetAttr: op}})
			return err
		})
		if err != nil {
			return status(err, treeCall)
		}

		if in.NodeId != op.Ino {
			at.dropCachedAttr(op.Ino)
		}
		if op.Mtime != nil {
			at.writer.keepTime(op.Ino, *op.Mtime)
		}
	}

	return at.replyAttr(&fuse.GetAttrIn{InHeader: in.InHeader}, out)
}

// withoutModeAndOwner returns a copy of a request that leaves the mode and the owner alone. Programs
// that copy a file to an alias also copy those, and fail if they cannot. Applying them would be
// unsafe, because an alias's bits say who may lock: `cp -p f@pr g@ex` would let everyone write g.
func withoutModeAndOwner(in *fuse.SetAttrIn) *fuse.SetAttrIn {
	rest := *in
	rest.Valid &^= fuse.FATTR_MODE | fuse.FATTR_UID | fuse.FATTR_GID
	return &rest
}

// mayTouchByAlias reports whether the caller may change a file's times or size through an alias.
// The kernel's check is not enough, because it uses the permission bits of the alias. Those bits
// grant write access to everyone who may open the alias, even a user who may only read the file.
func (at *attributes) mayTouchByAlias(in *fuse.SetAttrIn, a aliasNode) bool {
	if h := at.handles.getHandle(in.Fh); h != nil && in.Valid&fuse.FATTR_FH != 0 {
		return h.permissions.Includes(permission.Write)
	}
	n := at.node(a.node)
	return n == nil || in.InHeader.Uid == n.UID || at.permissions.OnFile(at.call(&in.InHeader, nil), n, a.KernelCheckedPermissions()).Includes(permission.Write)
}

// setAttrCommand returns the log command for a SETATTR request, or nil if the request changes
// nothing other than the size.
func setAttrCommand(in *fuse.SetAttrIn, ino uint64) *statepb.SetAttr {
	op := &statepb.SetAttr{Ino: ino}
	changes := false
	if v, ok := in.GetMode(); ok {
		op.Perm, changes = &v, true
	}
	if v, ok := in.GetUID(); ok {
		op.Uid, changes = &v, true
	}
	if v, ok := in.GetGID(); ok {
		op.Gid, changes = &v, true
	}
	if t, ok := in.GetATime(); ok {
		ns := toNanoseconds(t)
		op.Atime, changes = &ns, true
	}
	if t, ok := in.GetMTime(); ok {
		ns := toNanoseconds(t)
		op.Mtime, changes = &ns, true
	}

	if !changes {
		return nil
	}
	return op
}

// toNanoseconds converts t to nanoseconds since the epoch. Like other file systems, it clamps times
// outside the representable range, which is the years 1677 to 2262.
func toNanoseconds(t time.Time) int64 {
	switch first, last := time.Unix(0, math.MinInt64), time.Unix(0, math.MaxInt64); {
	case t.Before(first):
		return math.MinInt64
	case t.After(last):
		return math.MaxInt64
	}
	return t.UnixNano()
}

// setSize implements ftruncate(2) and truncate(2). A request from truncate(2) carries no file
// handle.
func (at *attributes) setSize(cancel <-chan struct{}, in *fuse.SetAttrIn, ino uint64) fuse.Status {
	h := at.handles.getHandle(in.Fh)
	if in.Valid&fuse.FATTR_FH == 0 {
		h = nil
	}
	switch {
	case at.rules.truncate == ignoreTruncate:
		return fuse.OK
	case at.rules.truncate == truncateInBuffer && h == nil:
		return fuse.EACCES
	}

	c := at.call(&in.InHeader, nil)
	switch errno := at.writer.dropSetIDBits(c, ino); {
	case errno != 0:
		return fuse.Status(errno)
	case h == nil:
		return at.writer.truncate(c, ino, in.Size)
	case at.rules.truncate == truncateImmediately:
		return at.writer.resizeUnbuffered(c, h, in)
	}
	return h.resize(cancel, in)
}
