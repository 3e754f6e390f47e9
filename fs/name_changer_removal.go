package fs

import (
	"errors"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// unlink removes a file. In the posix view, a file that is open on this host lives on without a
// name until its last close. Below .lockfs, Unlink revokes a lock.
func (nc *nameChanger) unlink(cancel <-chan struct{}, h *fuse.InHeader, name string) fuse.Status {
	if nodeid.IsControl(h.NodeId) {
		return status(nc.control.Revoke(nc.call(h, cancel), h.NodeId, name), treeCall)
	}
	if nc.rules.hasDomains {
		return nc.removeDlmfsName(h, name, false)
	}
	return nc.retryBusy(h, []inotify.Name{{Parent: h.NodeId, Name: name}}, func() fuse.Status { return nc.removeName(h, name, false) })
}

// rmdir removes an empty directory.
func (nc *nameChanger) rmdir(h *fuse.InHeader, name string) fuse.Status {
	if nc.rules.hasDomains {
		return nc.removeDlmfsName(h, name, true)
	}
	st := nc.retryBusy(h, []inotify.Name{{Parent: h.NodeId, Name: name}}, func() fuse.Status { return nc.removeName(h, name, true) })
	nc.staleCalls.NoteReply(h.Pid, st)
	return st
}

// maxBusyWait limits the wait for a commit, because the kernel keeps the directory locked meanwhile.
const maxBusyWait = 5 * time.Second

// retryBusy runs an operation, and retries it after EBUSY if one of the named files might not
// really be in use. A file can falsely appear busy for any of these reasons:
//
//   - Its last descriptor has been closed, but the commit or the mark of its value is not applied yet.
//   - A descriptor on another mount has been closed, but its RELEASE has not been handled yet. The
//     kernel does not order requests across mounts.
//   - This host holds an NL lock on the file to keep its name in the dlmfs view, although no local
//     program is using the file.
func (nc *nameChanger) retryBusy(h *fuse.InHeader, names []inotify.Name, operation func() fuse.Status) fuse.Status {
	hadPendingOps := nc.hostMounts.pendingOps.AllDone() != nil
	st := operation()
	if st != fuse.Status(syscall.EBUSY) {
		return st
	}

	var files []uint64
	for _, name := range names {
		if n := nc.host.View().Lookup(name.Parent, name.Name); n != nil {
			files = append(files, n.Ino)
		}
	}
	if nc.freshness.awaitOtherMounts(nc.call(h, nil), files...) || hadPendingOps {
		for _, ino := range files {
			waitWithin(maxBusyWait, nil, func(stop <-chan struct{}) fuse.Status {
				return nc.await(h, stop, nc.hostMounts.pendingOps.DoneOf(ino))
			})
		}
		st = operation()
	}

	if st == fuse.Status(syscall.EBUSY) {
		nc.hostMounts.dlmfsNames.RetryUnlocked(nc.call(h, nil), files, func() bool {
			st = operation()
			return st == fuse.OK
		})
	}
	return st
}

func (nc *nameChanger) removeName(h *fuse.InHeader, name string, dir bool) fuse.Status {
	parent := h.NodeId
	hidden := nc.isLockName(name) && nc.host.View().Lookup(parent, name) != nil
	if errno := nc.nameRules.checkName(parent, name); errno != 0 && !hidden && !nc.nameRules.isShadowedDir(nc.host.View(), parent, name) {
		return fuse.Status(errno)
	}
	return nc.retryStale(func() error { return nc.removeNode(h, name, dir) })
}

// retryStale retries a name operation, up to maxRetries times, while it fails because another
// process has changed which node a name refers to.
func (nc *nameChanger) retryStale(operation func() error) fuse.Status {
	for range maxRetries {
		if err := operation(); !errors.Is(err, state.Stale) {
			return status(err, treeCall)
		}
	}
	return fuse.Status(syscall.ESTALE)
}

func (nc *nameChanger) removeNode(h *fuse.InHeader, name string, dir bool) error {
	parent := h.NodeId
	realName := name
	if nc.nameRules.isShadowedDir(nc.host.View(), parent, name) {
		realName = lockName
	}
	n := nc.host.View().Lookup(parent, realName)
	if n == nil {
		nc.expireName(parent, name)
		return state.NotFound
	}
	if dir {
		nc.ephemeral.awaitDeletion(h, nil, n.Ino, "") // bounded by the operation timeout
		if errno := nc.staleCalls.checkKernelDirs(h, []inotify.Name{{Parent: parent, Name: name}}, n); errno != 0 {
			return errno
		}
	}
	if nc.isLockName(name) {
		dir = n.Dir // the program sees a file, whatever the hidden entry's type
	}
	if nc.wouldRemoveFence(h, n) {
		return syscall.EPERM
	}

	nc.emptyFiles.announcePendingClose(h, n.Ino)
	op := &statepb.Remove{Parent: parent, Name: []byte(realName), Dir: dir, Ino: n.Ino}
	removal, done, errno := nc.unlinked.planRemoval(n)
	if errno != 0 {
		return errno
	}
	defer done()
	op.Posix, op.Drop = removal.posix, removal.drop
	if _, err := nc.host.Remove(nc.call(h, nil), op); err != nil {
		nc.expireName(parent, name)
		return err
	}
	return nil
}

// rename handles rename(2). RENAME_EXCHANGE and RENAME_WHITEOUT fail with EINVAL.
func (nc *nameChanger) rename(in *fuse.RenameIn, oldName, newName string) fuse.Status {
	names := []inotify.Name{{Parent: in.NodeId, Name: oldName}, {Parent: in.Newdir, Name: newName}}
	st := nc.retryBusy(&in.InHeader, names, func() fuse.Status { return nc.renameOnce(in, oldName, newName) })
	nc.staleCalls.NoteReply(in.Pid, st)
	return st
}

func (nc *nameChanger) renameOnce(in *fuse.RenameIn, oldName, newName string) fuse.Status {
	if in.Flags&^unix.RENAME_NOREPLACE != 0 {
		return fuse.EINVAL
	}
	from, to := inotify.Name{Parent: in.NodeId, Name: oldName}, inotify.Name{Parent: in.Newdir, Name: newName}
	for _, n := range []inotify.Name{from, to} {
		if errno := nc.nameRules.checkName(n.Parent, n.Name); errno != 0 {
			return fuse.Status(errno)
		}
	}
	if nc.rules.hasDomains || isAliasOfOtherUser(nc.host.View(), to.Parent, to.Name, in.Uid) {
		return fuse.EPERM
	}
	return nc.retryStale(func() error { return nc.renameNode(in, from, to) })
}

func (nc *nameChanger) renameNode(in *fuse.RenameIn, from, to inotify.Name) error {
	view := nc.host.View()
	n := view.Lookup(from.Parent, from.Name)
	target := view.Lookup(to.Parent, to.Name)
	if n == nil {
		nc.expireName(from.Parent, from.Name)
		return state.NotFound
	}
	if !n.Dir && nc.nameRules.checkKeyName(to.Parent, to.Name) != 0 {
		return syscall.EINVAL
	}
	if n.Dir {
		if errno := nc.staleCalls.checkKernelDirs(&in.InHeader, []inotify.Name{from, to}, n, target); errno != 0 {
			return errno
		}
	}
	if nc.wouldRemoveFence(&in.InHeader, n) || nc.wouldRemoveFence(&in.InHeader, target) {
		return syscall.EPERM
	}
	if !n.Dir && nc.nameRules.isMistakenAlias(to.Parent, to.Name) {
		return syscall.EINVAL
	}
	isFileMove := !n.Dir && n != target
	if isFileMove && nc.rules.hasUnlinkedFiles && nc.host.IsNameLocked(n.Ino) {
		return syscall.EBUSY
	}

	nc.emptyFiles.announcePendingClose(&in.InHeader, n.Ino)
	op := &statepb.Rename{
		Parent: from.Parent, Name: []byte(from.Name), NewParent: to.Parent, NewName: []byte(to.Name),
		Noreplace: in.Flags&unix.RENAME_NOREPLACE != 0, Ino: n.Ino,
	}
	if target != nil && target.Dir {
		// Without this check, if another host has just moved the target away, the kernel would
		// treat a directory that still exists as removed.
		op.Target = target.Ino
	}

	removal, done, errno := nc.unlinked.planRemoval(target)
	if errno != 0 {
		return errno
	}
	defer done()
	op.Posix, op.Drop = removal.posix, removal.drop
	var err error
	c := nc.call(&in.InHeader, nil)
	if file := nc.scratchFiles.renamedBy(n.Ino, in.Pid); file != nil {
		err = file.rename(c, op)
	} else {
		_, err = nc.host.Rename(c, op)
	}
	if err != nil {
		nc.expireName(from.Parent, from.Name)
		nc.expireName(to.Parent, to.Name)
		return err
	}
	return nil
}

// wouldRemoveFence reports whether a fence forbids the caller to remove, replace or move n. That is
// the case if n or a node below it has a fence and the caller is not root. Without this rule, the
// caller could get rid of the fence by recreating the file. n may be nil.
func (nc *nameChanger) wouldRemoveFence(h *fuse.InHeader, n *state.Node) bool {
	return h.Uid != 0 && n != nil && nc.host.View().ContainsFence(n)
}
