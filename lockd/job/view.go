package job

import (
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// StatusOf returns the status of one of [state.View.JobFiles].
func StatusOf(v *state.View, n *state.Node) Status {
	f := File{Value: n.Value, IsInvalid: n.Invalid}
	f.Attribute, _ = n.Xattr(state.XattrJob)
	// A host lock is in the state before the run starts. The report of the process comes later.
	for l := range v.HostLocks(n.Ino) {
		f.IsLocked = f.IsLocked || l.Mode == queue.EX
	}
	return f.Status()
}
