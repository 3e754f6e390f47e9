package fs

import (
	"errors"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// nameChanger creates, removes and renames files, directories and links. The kernel holds the
// directory lock during these operations, so they finish within the operation timeout, cannot be
// interrupted, and never wait for an invalidation.
type nameChanger struct {
	*core
	attributes   *attributes
	control      *controldir.FS
	dlmfs        *dlmfsView
	emptyFiles   *emptyFiles
	ephemeral    *ephemeralFiles
	freshness    *freshness
	nameRules    *nameRules
	scratchFiles *scratchFiles
	staleCalls   *staleCalls
	unlinked     *unlinkedFiles
}

// maxRetries limits how often an operation is retried because other processes keep changing the
// names that it uses.
const maxRetries = 100

// mknod handles a MKNOD request by creating a regular file. The kernel also uses MKNOD for O_CREAT,
// because CREATE is not implemented.
func (nc *nameChanger) mknod(in *fuse.MknodIn, name string, out *fuse.EntryOut) fuse.Status {
	if in.Mode&syscall.S_IFMT != syscall.S_IFREG && in.Mode&syscall.S_IFMT != 0 {
		return fuse.EPERM
	}
	if err := nc.checkFollowingOpen(&in.InHeader); err != nil {
		return status(err, lockCall)
	}
	if nc.rules.hasDomains {
		return nc.makeDlmfsName(&in.InHeader, name, in.Mode&07777, false, out)
	}

	nc.park(&in.InHeader)
	flags, isKnown := process.OpenFlags(in.Pid)
	isExclusive := flags&unix.O_EXCL != 0
	op := &statepb.Make{Perm: in.Mode & 0o7777}
	if isExclusive || !isKnown {
		op.Perm |= state.ExclusiveHint
	}
	st := nc.makeName(&in.InHeader, name, op, out)
	if st == fuse.OK && isExclusive && nc.mountView == ViewLock {
		nc.scratchFiles.noteCreation(out.NodeId, in.Pid)
	}
	return st
}

// checkFollowingOpen refuses to create a file if the OPEN that follows would exceed a limit, or
// request a lock that a drain or a shutdown refuses. Otherwise open(2) would fail but leave the
// file behind, without the caller knowing. Programs that lock by creating the file with O_EXCL
// would then be locked out.
func (nc *nameChanger) checkFollowingOpen(h *fuse.InHeader) error {
	if err := nc.host.Memory().Check(h.Uid, fileBytes); err != nil {
		return err
	}
	locks := 1
	if nc.rules.hasDomains {
		locks++ // in the dlmfs view, the name needs a lock too
	}

	var refusal error
	switch {
	case nc.host.IsShuttingDown():
		refusal = lockd.ErrDraining
	case !nc.host.HasCapacityForLocks(h.Uid, locks):
		refusal = lockd.ErrNoLocks
	case nc.host.RefusesNewcomers():
		return nc.checkCreationInDrain(h)
	default:
		return nil
	}

	// The refusal matters only if the caller is in an open(2) that takes a lock.
	nc.park(h)
	flags, known := process.OpenFlags(h.Pid)
	access := flags & unix.O_ACCMODE
	takesLock := known && access <= unix.O_RDWR && nc.rules.openModes[access] != queue.None
	if takesLock {
		return refusal
	}
	return nil
}

func (nc *nameChanger) mkdir(in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	if nc.rules.hasDomains {
		return nc.makeDlmfsName(&in.InHeader, name, in.Mode&07777, true, out)
	}
	return nc.makeName(&in.InHeader, name, &statepb.Make{Perm: in.Mode & 0o7777, Dir: true}, out)
}

// makeName creates a file, directory or link in the request's directory by proposing op. The caller
// sets the new node's type and mode in op, and makeName fills in the other fields.
func (nc *nameChanger) makeName(h *fuse.InHeader, name string, op *statepb.Make, out *fuse.EntryOut) fuse.Status {
	parent := h.NodeId
	dir := op.Dir
	if errno := nc.nameRules.checkName(parent, name); errno != 0 {
		return fuse.Status(errno)
	}
	if errno := nc.rules.checkNewName(name, dir, parent == rootIno); errno != 0 {
		return fuse.Status(errno)
	}
	view := nc.host.View()
	in := view.Node(parent)
	switch {
	case in == nil:
		return fuse.ENOENT
	case isAliasOfOtherUser(view, parent, name, h.Uid):
		return fuse.EPERM
	case !dir && (nc.nameRules.isMistakenAlias(parent, name) || nc.nameRules.checkNewKeyName(h, name) != 0):
		return fuse.EINVAL
	}

	op.Parent = parent
	op.Name = []byte(name)
	op.Uid = h.Uid
	op.Gid = h.Gid
	op.Lock = !dir && !nc.rules.isWriteThrough
	if in.Perm&syscall.S_ISGID != 0 {
		op.Gid = in.GID
		if dir {
			op.Perm |= syscall.S_ISGID
		}
	}

	n, errno := nc.makeNode(h, op)
	if errno != 0 {
		nc.expireName(parent, name)
		return fuse.Status(errno)
	}

	nc.staleCalls.NoteLookup(h.Pid, inotify.Name{Parent: parent, Name: name}, n.Ino)
	nc.emptyFiles.noteCreation(n.Ino)
	nc.attributes.fillEntry(out, n.Ino, n)
	if nc.host.View().MayBeEphemeral(n) {
		out.SetEntryTimeout(0)
	}
	return fuse.OK
}

// makeNode proposes a command that creates a node, and returns the node. If another process has
// created a file with that name since the kernel's LOOKUP, the result depends on the caller's
// open(2) flags:
//
//   - Without O_EXCL, the caller gets the existing file. Asking the kernel to repeat the lookup
//     would not help, because the same race could happen again.
//   - With O_EXCL, or if the flags are unknown, the caller gets ESTALE. The kernel then repeats the
//     lookup, and returns EEXIST itself for O_EXCL. If the retry hits the same race, makeNode
//     returns EEXIST.
func (nc *nameChanger) makeNode(h *fuse.InHeader, op *statepb.Make) (*state.Node, syscall.Errno) {
	isLink := op.Link != 0 || len(op.Target) > 0
	isNewFile := !op.Dir && !isLink
	for range maxRetries {
		res, err := nc.host.Execute(nc.call(h, nil), &statepb.Command{Op: &statepb.Command_Make{Make: op}})
		n := nc.host.View().Node(res.Ino)
		switch {
		case err != nil && (!isNewFile || !errors.Is(err, state.Exists)):
			return nil, errno(err, treeCall)
		case err != nil && !nc.acceptsExisting(h):
			return nil, nc.staleCalls.errnoForExistingName(h)
		case n == nil: // already removed by another process; retry
		case err != nil && !nc.nameRules.mayOpenExisting(h, n):
			nc.staleCalls.Add(h.Pid)
			return nil, syscall.ESTALE
		case err != nil && !nc.freshness.announceBeforeReply(h, n.Ino): // also removed
		case nc.staleCalls.pinUntilOpen(h, n, true):
			return n, 0
		}
	}
	return nil, syscall.ESTALE
}

// acceptsExisting reports whether the caller is known to be in an open(2) with O_CREAT and without
// O_EXCL.
func (nc *nameChanger) acceptsExisting(h *fuse.InHeader) bool {
	flags, known := process.OpenFlags(h.Pid)
	return known && flags&unix.O_CREAT != 0 && flags&unix.O_EXCL == 0
}

// checkCreationInDrain returns lockd.ErrDraining if a MKNOD is part of an open(2) whose lock the drain
// would refuse.
func (nc *nameChanger) checkCreationInDrain(h *fuse.InHeader) error {
	nc.park(h)
	flags, isKnown := process.OpenFlags(h.Pid)
	access := flags & unix.O_ACCMODE
	if !isKnown || access > unix.O_RDWR || nc.rules.openModes[access] == queue.None {
		return nil
	}
	if nc.mountView != ViewLock {
		flags &^= unix.O_EXCL // as in isOutputOpen, because only the lock view has scratch files
	}
	if hasOutputFlags(flags) {
		return nil
	}
	return nc.host.CheckNewcomer(nc.call(h, nil))
}
