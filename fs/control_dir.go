package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
)

// This file passes the requests for .lockfs and the nodes below it to package controldir.

// StatusField is one key=value line of .lockfs/status. One with an empty value is left out.
type StatusField = controldir.StatusField

// HostStatus are the contents of .lockfs/hosts/NAME: facts on one host of the cluster.
type HostStatus = controldir.HostStatus

// HiddenDirName is the name below .lockfs/held/DIR/.lock and .lockfs/waiting/DIR/.lock that stands
// for a directory DIR/.lock of the tree.
const HiddenDirName = controldir.HiddenDirName

// newControlDir returns .lockfs of the mount.
func (f *FS) newControlDir() *controldir.FS {
	o := &f.options
	return controldir.New(controldir.Options{
		Host: f.host, Shared: &f.hostMounts.control, Permissions: &f.permissions, Kernel: kernelNotifier{f}, Logger: f.log,
		Context: f.ctx, Background: &f.background,

		MountView: f.rules.name, Restrictions: o.Restrictions.String(), Linearizable: o.Linearizable,
		ReadOnly: o.Restrictions.ReadOnly, HasTree: o.MountView == ViewPosix,

		StatusFields: o.StatusFields, Hosts: o.Hosts, Snapshot: o.Snapshot, Metrics: o.Metrics, Control: o.Control,
	})
}

// kernelNotifier implements [controldir.Kernel].
type kernelNotifier struct{ fs *FS }

func (k kernelNotifier) Wake(w *conn.PollWaiters) { w.Wake(k.fs.kernel) }

func (k kernelNotifier) Invalidations() *invalidation.Queue { return k.fs.invalidations }

// lookupControl answers LOOKUP of a name in a directory of .lockfs, and of .lockfs itself.
func (f *FS) lookupControl(h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	dir, err := f.control.Lookup(f.call(h, nil), h, name, out)
	if dir == 0 {
		return status(err, treeCall)
	}
	n := f.host.View().Node(dir)
	if n == nil {
		return fuse.ENOENT
	}
	f.fillEntry(out, dir|nodeid.LockFileBit, n)
	return fuse.OK
}

// openControlFile answers OPEN of a file of .lockfs.
func (f *FS) openControlFile(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	file, errno := f.control.Open(f.call(&in.InHeader, cancel), in.NodeId, in.Flags)
	if errno != 0 {
		return fuse.Status(errno)
	}
	return f.replyVirtual(in, file, out)
}

// openControlDir answers OPENDIR of a directory of .lockfs.
func (f *FS) openControlDir(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	return f.control.List(f.call(&in.InHeader, cancel), in.NodeId, func(entries []fuse.DirEntry) fuse.Status {
		return f.addFile(in, &fixedListing{entries}, out)
	})
}

// ioctlEntries answers ioc.CmdEntries.
func (f *FS) ioctlEntries(c *lockd.Call, in *fuse.IoctlIn, payload, reply []byte) syscall.Errno {
	listing, ok := f.handles.get(in.Fh).(*fixedListing)
	if !ok {
		return syscall.ENOTTY
	}
	return f.control.DescribeEntries(c, in.NodeId, listing.entries, payload, reply)
}
