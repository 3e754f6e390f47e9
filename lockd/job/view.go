package job

import (
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// StatusOf returns the status of the job whose file is n, which must be one of
// [state.View.JobFiles].
func StatusOf(v *state.View, n *state.Node) Status { return fileOf(v, n).Status() }

// RunsOf returns the run history of the job whose file is n, which must be one of
// [state.View.JobFiles]. See [File.Runs].
func RunsOf(v *state.View, n *state.Node) (History, error) { return fileOf(v, n).Runs() }

func fileOf(v *state.View, n *state.Node) File {
	f := File{Value: n.Value, Generation: n.Generation, IsInvalid: n.Invalid}
	f.Attribute, _ = n.Xattr(Attribute)
	f.History, _ = n.Xattr(HistoryAttribute)

	// Check the host lock, because it is in the state before the run starts. The report of the
	// process's lock arrives only later.
	for l := range v.HostLocks(n.Ino) {
		f.IsLocked = f.IsLocked || l.Mode == queue.EX
	}
	if !f.IsLocked {
		return f
	}

	for p := range v.PersistentLocks(n.Ino) {
		if p.Mode == queue.EX {
			// A run's lock is persistent only if it has a key, so any other persistent lock is not
			// a run.
			f.IsLocked = p.Key() != 0
			f.IsKeyed = p.Key() != 0
			f.Token = p.Token
			return f
		}
	}

	for r := range v.Reports(n.Ino) {
		if !r.IsWait() && r.Mode == queue.EX {
			f.Token = r.Token
			break
		}
	}
	return f
}
