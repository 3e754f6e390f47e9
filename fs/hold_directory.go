package fs

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// keepForMkdir keeps the directory n beyond the hold that has created it, if the caller of a LOOKUP
// is in mkdir(2). A script that runs `mkdir -p` relies on the directory from then on, and the kernel
// answers that call itself, with EEXIST. The result is false if n has been removed in the meantime.
func (f *FS) keepForMkdir(h *fuse.InHeader, view *state.View, n *state.Node) bool {
	if !n.Dir || f.options.Restrictions.ReadOnly || !view.IsUnusedHoldDirectory(n.Ino) {
		return true
	}
	f.park(h)
	if !process.IsInMkdir(h.Pid) {
		return true
	}

	c := f.call(h, nil)
	c.Origin = nil // the kernel knows of no change
	if err := f.host.KeepHoldDirectory(c, n.Ino); err != nil {
		return f.host.View().Node(n.Ino) != nil // during an outage, the lookup must still succeed
	}
	return true
}
