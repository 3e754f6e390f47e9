package fs

import (
	"errors"
	"syscall"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// In a view with orphans a file can be removed while it is open, on whatever host. It then stays in the replicated state without a name, as an
// orphan, for the hosts that use it (state/unlinked_file.go). A host that only has it open reads it from the state or, once it has ended there, from
// its own copy (open_nodes.go). When a program locks or changes it, the host first becomes a keeper of it.

// removal says how to remove a file that may be open.
type removal struct {
	posix bool // keep the file as an orphan
	drop  bool // with posix: no descriptor of this host can lock or write it
}

// planRemoval decides how a namespace operation removes a node; nil: the operation removes none. Until the caller calls done, an OPEN of
// the file waits, so that no program opens a file that was believed to be closed. The error is EBUSY if a lock of this host stands for the
// file's name.
func (f *FS) planRemoval(n *state.Node) (r removal, done func(), errno syscall.Errno) {
	if !f.rules.hasOrphans {
		return removal{}, doNothing, 0
	}
	if n == nil || n.Dir {
		return removal{posix: true, drop: true}, doNothing, 0
	}
	done = f.hostMounts.closing.Begin(n.Ino)
	if f.host.IsNameLocked(n.Ino) {
		done()
		return removal{}, nil, syscall.EBUSY
	}
	return removal{posix: true, drop: !f.mayBeUsedHere(n.Ino)}, done, 0
}

func doNothing() {}

// mayBeUsedHere reports whether a descriptor at any mount of this host can lock or write a file. The
// others read a copy, which counts for their user and not for the owner of the file.
func (f *FS) mayBeUsedHere(ino uint64) bool {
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

// whileKept carries out an operation that locks or changes a file. If the state refuses that because the file was removed and this host is
// not a keeper of it, the host becomes one, and the operation is repeated.
func (f *FS) whileKept(c *lockd.Call, ino uint64, operation func() error) error {
	for range maxRepeats {
		err := operation()
		if !errors.Is(err, state.NotFound) && !errors.Is(err, state.Stale) || !f.keepOrphan(c, ino) {
			return err
		}
	}
	return state.Stale
}

// keepOrphan makes this host a keeper of a removed file that is open here. It returns false if that is not possible or not needed. Then the
// file can be read, and nothing else.
func (f *FS) keepOrphan(c *lockd.Call, ino uint64) bool {
	view := f.host.View()
	n := view.Node(ino)
	switch {
	case !f.rules.hasOrphans || !view.SharesUnlinkedFiles() || n != nil && !n.IsUnlinked():
		return false
	case view.IsKeeper(ino, f.host.Session()):
		return true // since a moment ago
	}
	op := &statepb.Keep{Ino: ino}
	if n == nil {
		f.host.AwaitObservers(c.ParkOnce) // opennodes.Table may not have been told of the end yet
		ended := f.openNodes.Ended(ino)
		if ended.Index == 0 {
			return false
		}
		op.Ended = state.CopyEndedFile(ended.Node, ended.Index)
	}
	_, err := f.host.Execute(c, &statepb.Command{Op: &statepb.Command_Keep{Keep: op}})
	return err == nil || errors.Is(err, state.NotFound) || errors.Is(err, state.Stale) // in the last cases the file has just ended, once more
}

// descriptorClosed follows the close of a descriptor.
func (f *FS) descriptorClosed(ino uint64) {
	if f.openNodes.Remove(ino) {
		view := f.host.View()
		if n := view.Node(ino); n == nil || n.IsUnlinked() && len(view.Keepers(ino)) > 1 { // else the log brings the end of the file
			f.raiseClosed(ino)
		}
	} else if f.openNodes.MayBeUsed(ino) {
		return
	}
	f.forgetOrphan(ino)
}

// forgetOrphan ends the host's part in an orphan that cannot be used here. It does nothing if the host is not a keeper of it.
func (f *FS) forgetOrphan(ino uint64) {
	if !f.host.View().IsKeeper(ino, f.host.Session()) {
		return
	}
	done := f.hostMounts.closing.Begin(ino)
	if f.mayBeUsedHere(ino) {
		done()
		return
	}
	f.background.Go(func() {
		defer done()
		_, err := f.host.Execute(nil, &statepb.Command{Op: &statepb.Command_Forget{Forget: &statepb.Forget{Ino: ino}}})
		if err != nil && f.host.View().IsKeeper(ino, f.host.Session()) {
			f.log.Warn("cannot delete a removed file after its last close", "ino", ino, "err", err)
		}
	})
}

// forgetClosedOrphans follows the log. A file can be closed here before the log makes it an orphan of this host, because the close was under way
// when another host removed the file.
func (m *HostMounts) forgetClosedOrphans(changes []state.Change) {
	for i := range changes {
		if c := &changes[i]; c.Kind == state.NodeRemoved && c.Unlinked && len(m.all()) > 0 {
			m.all()[0].forgetOrphan(c.Ino)
		}
	}
}
