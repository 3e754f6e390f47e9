package fs

import (
	"errors"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// fileOpener makes the handle for an OPEN, and takes the lock that its access mode or alias
// implies.
type fileOpener struct {
	*core
	creator      *fileCreator
	emptyFiles   *emptyFiles
	ephemeral    *ephemeralFiles
	finder       *lockFinder
	freshness    *freshness
	handleParts  *handleParts
	locks        *fileLocks
	mappings     *mappings
	scratchFiles *scratchFiles
	sizes        *kernelSizes
	staleCalls   *staleCalls
	writer       *valueWriter
	xattrs       *xattrs
}

// openPlain handles the OPEN of a file by its own name.
func (fo *fileOpener) openPlain(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	access := in.Flags & syscall.O_ACCMODE
	if access > syscall.O_RDWR {
		return fuse.EINVAL
	}
	proven := [...]permission.Set{permission.Read, permission.Write, permission.All}[access]
	o := openRequest{ino: nodeid.Resource(in.NodeId), mode: fo.rules.openModes[access], kernelChecked: proven}
	o.isOutput = o.mode != queue.None && fo.isOutputOpen(in)
	return fo.openFile(cancel, in, o, out)
}

// openFile creates a handle, takes the requested lock, and fills in the OPEN reply.
func (fo *fileOpener) openFile(cancel <-chan struct{}, in *fuse.OpenIn, o openRequest, out *fuse.OpenOut) fuse.Status {
	if err := fo.host.Memory().Check(in.Uid, fileBytes); err != nil && !fo.hasReservedMemory(in, o.ino) {
		return status(err, lockCall)
	}
	if st := fo.countOpen(cancel, in, &o); st != fuse.OK {
		return st
	}

	h := fo.handleParts.newHandle(o.ino, openingOf(in, fo.host.Now()))
	c := fo.call(&in.InHeader, cancel)
	errno := fo.open(c, h, in, o)
	if errno != 0 {
		if o.flags&(ioc.Persistent|ioc.Adopt) == ioc.Persistent {
			// If this fails too, an orphan lock may remain, as after any loss.
			_ = fo.host.EndPersistence(c, &h.lock)
		}
		h.close()
		return fuse.Status(errno)
	}

	isCreated := fo.emptyFiles.takeCreation(o.ino)
	fo.bindAlias(h, o.aliasFile)
	fo.staleSizes.FileOpened(in.NodeId)
	fo.sizes.prepareSizeForReader(h)
	isGranted := h.lock.Mode().Reads()
	fo.freshness.awaitKernel(&in.InHeader, cancel)
	if isGranted {
		h.setFlag(grantIsSettled)
	}
	if h.isLost(0) { // the lease may have expired during the waits
		h.close()
		return fuse.EIO
	}

	n := h.currentNode()
	isTruncated := in.Flags&syscall.O_TRUNC != 0 && fo.rules.truncate == truncateImmediately
	if isTruncated && n != nil && n.Generation > 0 {
		// After the reply, the kernel sets the size to 0, even if other processes have appended
		// since.
		fo.sizes.refreshSize(h)
	}
	if marksFile(in.Flags) && hasNeverHadValue(n) {
		fo.emptyFiles.noteEmptyOpen(h, in.Flags&syscall.O_TRUNC != 0 && !isCreated, o.borrowsLock)
	}
	fo.applyOptions(h, o)
	fo.scratchFiles.noteOpen(h, in)

	out.Fh = fo.handles.add(h, in.Uid)
	out.OpenFlags = fo.mappings.openFlags(o.ino)
	return fuse.OK
}

// applyOptions records the alias options that outlast the OPEN.
func (fo *fileOpener) applyOptions(h *handle, o openRequest) {
	if o.writesReplace {
		h.setFlag(writesReplace)
	}
	if o.checksAtClose {
		h.setFlag(checksAtClose)
	}
	if o.flags&ioc.IvClose != 0 {
		fo.writer.setInvalidatesAtClose(h, true)
	}
}

// countOpen increments a file's count of open descriptors. If an operation such as a removal is
// pending on the file, it undoes the increment, waits for the operation, and tries again.
//
// If an open races with a removal, at least one of them sees the other: countOpen increments the
// count before it checks for operations, and a removal registers its operation before it reads the
// count.
//
// The wait counts against the request's timeout, so countOpen reduces o.wait.
func (fo *fileOpener) countOpen(cancel <-chan struct{}, in *fuse.OpenIn, o *openRequest) fuse.Status {
	ino := o.ino
	for {
		fo.openNodes.Add(ino, in.Uid, in.Flags&syscall.O_ACCMODE != syscall.O_RDONLY)
		done := fo.hostMounts.pendingOps.DoneOf(ino)
		if done == nil {
			return fuse.OK
		}
		fo.openNodes.Remove(ino, in.Uid)

		start := time.Now()
		awaitDone := func(stop <-chan struct{}) fuse.Status { return fo.await(&in.InHeader, stop, done) }
		if st := waitWithin(o.wait, cancel, awaitDone); st != fuse.OK {
			return st
		}
		o.wait = remainingWait(o.wait, start)
	}
}

// open checks permissions, takes the lock and applies O_TRUNC. On error, the caller must close the
// handle.
func (fo *fileOpener) open(c *lockd.Call, h *handle, in *fuse.OpenIn, o openRequest) syscall.Errno {
	// An O_SYNC open that takes no lock catches up with the log first. If the file has been
	// replaced, the open then fails with ESTALE, and the kernel looks up the name again.
	if h.isSync() && o.mode == queue.None {
		if err := fo.host.AwaitLinearizable(c); err != nil {
			return errno(err, lockCall)
		}
	}

	n, opened := fo.staleCalls.nodeToOpen(h, &in.InHeader, o.mode)
	defer opened()
	if n == nil {
		return syscall.ESTALE
	}
	if n.Symlink { // reachable only through an alias with the create option
		return errno(state.IsSymlink, lockCall)
	}

	fo.setPermissions(c, h, n, o.kernelChecked)
	truncates := in.Flags&syscall.O_TRUNC != 0
	if truncates && fo.rules.truncate == truncateInBuffer && !o.mode.Writes() {
		return syscall.EACCES // buffered writes need PW or EX
	}
	if o.borrowsLock && h.permissions.Includes(permission.Write) && fo.writer.wouldOverwriteJob(h, in.Flags) {
		return syscall.EPERM
	}

	if o.mode != queue.None {
		h.ownMode = true
		if errno := fo.requestOpenLock(c, h, o, in.Flags&syscall.O_NONBLOCK != 0); errno != 0 {
			if errno == syscall.ESTALE {
				fo.staleCalls.Add(in.Pid)
			}
			return errno
		}
	}
	if o.grace != 0 {
		if err := fo.locks.setGrace(h, o.grace); err != nil {
			return errno(err, lockCall)
		}
	}
	if o.mode == queue.None && !fo.ephemeral.pinForFlock(c, h, in) {
		fo.staleCalls.Add(in.Pid)
		return syscall.ESTALE
	}

	// An O_SYNC open that takes a lock catches up with the log after the grant, because the grant
	// may have come from a cached lock.
	if h.isSync() && o.mode != queue.None {
		if err := fo.host.AwaitLinearizable(c); err != nil {
			return errno(err, lockCall)
		}
	}
	if !truncates {
		return 0
	}
	if errno := fo.writer.proveQuorumForTruncation(c, h, in.Flags); errno != 0 {
		return errno
	}
	return fo.writer.truncateAtOpen(c, h)
}

// setPermissions gives a new handle its opener's permissions on the file.
func (fo *fileOpener) setPermissions(c *lockd.Call, h *handle, n *state.Node, proven permission.Set) {
	h.permissions = fo.permissions.OnFile(c, n, proven)
	if h.isBarredReader() {
		h.permissions |= permission.LocksBarred
		fo.openNodes.CountBarred(h.ino, 1)
	}
}

// requestOpenLock takes the lock for an OPEN. If the try argument is true, it fails instead of
// waiting.
func (fo *fileOpener) requestOpenLock(c *lockd.Call, h *handle, o openRequest, try bool) syscall.Errno {
	if o.borrowsLock {
		return fo.borrowOwnLock(c, h, o, try)
	}

	r := o.lockRequest(try)
	if err := fo.locks.checkRequest(h, o.mode, o.flags); err != nil {
		return errno(err, lockCall)
	}

	if o.flags&ioc.Adopt != 0 {
		defer h.noteGrant()
		return errno(fo.locks.adoptLock(c, h, r, o.flags), lockCall)
	}
	if o.feedID != 0 {
		return fo.locks.requestWithFeed(c, h, r, o)
	}
	if o.flags&ioc.Async != 0 && r.Flags&queue.NoQueue == 0 {
		return errno(fo.locks.requestAsync(c, h, r), lockCall)
	}

	err := fo.locks.requestLock(c, &h.lock, r)
	if errors.Is(err, lockd.ErrBusy) {
		return fo.rules.busyErrno
	}
	h.noteGrant()
	return errno(err, lockCall)
}

// isOutputOpen reports whether a plain OPEN is output. Its flags lack O_EXCL, which only MKNOD finds.
func (fo *fileOpener) isOutputOpen(in *fuse.OpenIn) bool {
	return hasOutputFlags(int(in.Flags)) || fo.scratchFiles.hasCreation(in.NodeId, in.Pid)
}

// hasReservedMemory reports whether an OPEN may skip the check of its user's memory limit. That is
// the case if the previous daemon had already accepted the request. It is also the case if the user
// has just created the file, because the MKNOD has already checked the limit.
func (fo *fileOpener) hasReservedMemory(in *fuse.OpenIn, ino uint64) bool {
	if fo.kernel.HasReservedMemory(in.Unique) {
		return true
	}
	n := fo.node(ino)
	return n != nil && n.UID == in.Uid && fo.emptyFiles.isJustCreated(ino)
}
