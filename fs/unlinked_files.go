package fs

import (
	"errors"
	"syscall"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// In the view posix a file can be removed while it is open, on whatever host. It then stays in the
// replicated state without a name, as an unlinked file, for the hosts that use it
// (lockd/state/unlinked_file.go). A host that only has it open reads it from the state or, once it
// has ended there, from its own copy (package opennodes). When a program locks or changes it, the
// host first becomes a keeper of it.

// removalPlan says how to remove a file that may be open.
type removalPlan struct {
	posix bool // keep the file as an unlinked file
	drop  bool // with posix: no descriptor of this host can lock or write it
}

// planRemoval decides how a namespace operation removes a node; nil: the operation removes none.
// Until the caller calls done, an OPEN of the file waits, so that no program opens a file that was
// believed to be closed. The error is EBUSY if a lock of this host stands for the file's name.
func (f *FS) planRemoval(n *state.Node) (r removalPlan, done func(), errno syscall.Errno) {
	if !f.rules.hasUnlinkedFiles {
		return removalPlan{}, doNothing, 0
	}
	if n == nil || n.Dir {
		return removalPlan{posix: true, drop: true}, doNothing, 0
	}
	done = f.hostMounts.pendingOps.Start(n.Ino)
	if f.host.IsNameLocked(n.Ino) {
		done()
		return removalPlan{}, nil, syscall.EBUSY
	}
	return removalPlan{posix: true, drop: !f.hasUsableDescriptor(n.Ino)}, done, 0
}

func doNothing() {}

// hasUsableDescriptor reports whether a descriptor at any mount of this host can lock or write a file.
// The others read a copy, which counts for their user and not for the owner of the file.
func (f *FS) hasUsableDescriptor(ino uint64) bool {
	if f.openNodes.MayBeUsed(ino) {
		return true
	}
	for _, g := range f.hostMounts.all() {
		if g.openNodes.MayBeUsed(ino) {
			return true
		}
	}
	return false
}

// retryWithRetention carries out an operation that locks or changes a file. If the state refuses that
// because the file was removed and this host is not a keeper of it, the host becomes one, and the
// operation is repeated.
func (f *FS) retryWithRetention(c *lockd.Call, ino uint64, operation func() error) error {
	for range maxRetries {
		err := operation()
		if !errors.Is(err, state.NotFound) && !errors.Is(err, state.Stale) || !f.retainUnlinkedFile(c, ino) {
			return err
		}
	}
	return state.Stale
}

// retainUnlinkedFile makes this host a keeper of a removed file that is open here. It returns false if
// that is not possible or not needed. Then the file can be read, and nothing else.
func (f *FS) retainUnlinkedFile(c *lockd.Call, ino uint64) bool {
	view := f.host.View()
	n := view.Node(ino)
	switch {
	case !f.rules.hasUnlinkedFiles || !view.SharesUnlinkedFiles() || n != nil && !n.IsUnlinked():
		return false
	case view.IsRetainedBy(ino, f.host.Session()):
		return true // the host has become one since the caller's operation failed
	}
	op := &statepb.Keep{Ino: ino}
	if n == nil {
		f.host.AwaitObservers(c.ParkOnce) // openNodes may not have been told of the end yet
		ended := f.openNodes.Deleted(ino)
		if ended.Index == 0 {
			return false
		}
		op.Ended = state.CopyDeletedFile(ended.Node, ended.Index)
	}
	_, err := f.host.Execute(c, &statepb.Command{Op: &statepb.Command_Keep{Keep: op}})
	// with these errors the file has just ended again, so the caller repeats
	return err == nil || errors.Is(err, state.NotFound) || errors.Is(err, state.Stale)
}

// noteClose counts the close of a descriptor. If that was the last one that could use an unlinked
// file, the host stops being its keeper.
func (f *FS) noteClose(ino uint64, uid uint32) {
	if f.openNodes.Remove(ino, uid) {
		if f.hostMounts.mappedCount.Load() > 0 {
			f.pages.Forget(ino, f.openNodes.IsOpen)
		}
		view := f.host.View()
		// else the log brings the end of the file
		if n := view.Node(ino); n == nil || n.IsUnlinked() && len(view.RetainingSessions(ino)) > 1 {
			f.emitLastClose(ino)
		}
	} else if f.openNodes.MayBeUsed(ino) {
		return
	}
	f.stopRetaining(ino)
}

// stopRetaining ends the host's part in an unlinked file that cannot be used here. It does nothing
// if the host is not a keeper of it.
func (f *FS) stopRetaining(ino uint64) {
	if !f.host.View().IsRetainedBy(ino, f.host.Session()) {
		return
	}
	done := f.hostMounts.pendingOps.Start(ino)
	if f.hasUsableDescriptor(ino) {
		done()
		return
	}
	f.background.Go(func() {
		defer done()
		_, err := f.host.Execute(nil, &statepb.Command{Op: &statepb.Command_Forget{Forget: &statepb.Forget{Ino: ino}}})
		if err != nil && f.host.View().IsRetainedBy(ino, f.host.Session()) {
			f.log.Warn("cannot delete a removed file after its last close", "ino", ino, "err", err)
		}
	})
}

// stopRetainingClosedFiles calls resignAsKeeper for the files that some changes have unlinked. The log
// can make this host the keeper of a file that is closed here already, because the close was under
// way when another host removed the file.
func (m *HostMounts) stopRetainingClosedFiles(changes []state.Change) {
	for i := range changes {
		if c := &changes[i]; c.Kind == state.NodeRemoved && c.Unlinked && len(m.all()) > 0 {
			m.all()[0].stopRetaining(c.Ino)
		}
	}
}
