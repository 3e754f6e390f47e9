package fs

import (
	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/invalidation"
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
