package fs

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
)

// This file forwards requests for .lockfs and the nodes below it to package controldir.

// StatusField is one key=value line of .lockfs/status. Fields with an empty value are omitted.
type StatusField = controldir.StatusField

// HostStatus describes one host of the cluster, as shown in .lockfs/hosts/NAME.
type HostStatus = controldir.HostStatus

// HiddenDirName is the name under which .lockfs/held and .lockfs/waiting list a real directory
// called .lock. In those listings, DIR/.lock already stands for the locks on DIR itself, so the
// real directory appears one level down, as DIR/.lock/dir.
const HiddenDirName = controldir.HiddenDirName

// newControlDir creates the mount's .lockfs directory.
func (m *core) newControlDir() *controldir.FS {
	o := &m.options
	return controldir.New(controldir.Options{
		Host: m.host, Shared: &m.hostMounts.control, Permissions: &m.permissions, Kernel: kernelNotifier{m}, Logger: m.log,
		Context: m.ctx, Background: &m.background,

		MountView: m.rules.name, Restrictions: o.Restrictions.String(), Linearizable: o.Linearizable, StaleReads: o.StaleReads,
		ReadOnly: o.Restrictions.ReadOnly, HasTree: o.MountView == ViewPosix,

		StatusFields: o.StatusFields, Hosts: o.Hosts, Snapshot: o.Snapshot, Metrics: o.Metrics, Control: o.Control,
	})
}

// kernelNotifier implements [controldir.Kernel].
type kernelNotifier struct{ mount *core }

func (k kernelNotifier) Wake(w *conn.PollWaiters) { w.Wake(k.mount.kernel) }

func (k kernelNotifier) Invalidations() *invalidation.Queue { return k.mount.invalidations }

// lookupControl handles a LOOKUP of .lockfs or of a name below it.
func (rs *nameResolver) lookupControl(h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	dir, err := rs.control.Lookup(rs.call(h, nil), h, name, out)
	if dir == 0 {
		return status(err, treeCall)
	}
	n := rs.host.View().Node(dir)
	if n == nil {
		return fuse.ENOENT
	}
	rs.attributes.fillEntry(out, dir|nodeid.LockFileBit, n)
	return fuse.OK
}

// openControlFile handles the OPEN of a file below .lockfs.
func (gf *generatedFiles) openControlFile(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	file, errno := gf.control.Open(gf.call(&in.InHeader, cancel), in.NodeId, in.Flags)
	if errno != 0 {
		return fuse.Status(errno)
	}
	return gf.reply(in, file, out)
}

// openControlDir handles the OPENDIR of .lockfs or of a directory below it.
func (ds *directories) openControlDir(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if err := ds.control.CheckListing(in.NodeId); err != nil {
		return status(err, treeCall)
	}
	return ds.control.List(ds.call(&in.InHeader, cancel), in.NodeId, func(entries []fuse.DirEntry) fuse.Status {
		return ds.addFile(in, &fixedListing{entries}, out)
	})
}
