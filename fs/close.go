package fs

import (
	"errors"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/byterange"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// Each close(2) of a descriptor, a duplicate or an inherited descriptor sends FLUSH and waits for
// it. The last close then sends RELEASE and does not wait for it. So this is the way of
// `echo v > file` in a shell: OPEN, FLUSH (the shell closes a duplicate, before anything is
// written), WRITE, FLUSH, which commits the value, and RELEASE, which releases the lock.

// Flush answers the close of a descriptor by one process. It commits the draft if this process has
// written since the last commit, and ends the process's fcntl(2) locks on the file.
func (f *FS) Flush(cancel <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	h, ok := f.handles.get(in.Fh).(*handle)
	if !ok {
		return fuse.OK
	}
	if in.Pid != h.lock.Opener {
		f.host.NoteHeirClose(&h.lock)
	}
	if f.host.HasFencedHolders() {
		f.host.NoteClose(f.call(&in.InHeader, cancel), &h.lock, h.ino, h.rangeOwnersWith(in.LockOwner))
	}
	if f.hostMounts.mappedCount.Load() > 0 && (h.lock.Mode().Writes() || f.rangeOwners.Session(byterange.Owner{Ino: h.ino, ID: in.LockOwner}) != 0) {
		h.writeBack(f.call(&in.InHeader, cancel), in.NodeId) // the kernel has done it for that node
	}
	if f.rangeOwners.HasAny() {
		f.dropRanges(f.call(&in.InHeader, cancel), h, in.LockOwner)
	}
	if !h.needsFlush() {
		return fuse.OK
	}
	return h.flush(f.call(&in.InHeader, cancel), in.LockOwner)
}

// needsFlush reports whether a FLUSH may have anything to do: there is a draft, or a lock whose
// holder's death makes the value invalid.
func (h *handle) needsFlush() bool {
	if h.lock.Mode().Writes() {
		return true
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.work.writeBufferState() != writebuffer.None
}

func (h *handle) flush(c *lockd.Call, owner uint64) fuse.Status {
	h.mu.Lock()
	wrote := h.work != nil && h.work.writeBuffer.HasWriter(owner)
	h.mu.Unlock()
	if process.IsDyingOfSignal(c.PID) {
		return h.flushKilled(c, wrote)
	}
	if !wrote {
		return fuse.OK
	}
	errno := h.commit(c)
	if errno == 0 && process.InOtherNamespace(c.PID) {
		h.invalidateIfPossiblyKilled(c)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work.writeBufferState() == writebuffer.Failed {
		h.work.writeBuffer.Discard()
		h.updateWorkCharge()
	}
	return fuse.Status(errno)
}

// invalidateIfPossiblyKilled marks the value invalid that was committed at the close by a process in
// another PID namespace. Such a process may have closed the file itself, or it was killed between
// two writes and the kernel closed the file: nothing tells the two apart.
//
// Where an invalid value reads as empty, this would drop everything that such processes write. So
// there it happens only after an INTERRUPT. The kernel sends one at once if the process has a
// signal pending, as after SIGKILL, SIGTERM or SIGINT.
func (h *handle) invalidateIfPossiblyKilled(c *lockd.Call) {
	if h.fs.rules.fixedSize != 0 {
		select {
		case <-c.Cancel:
		default:
			return
		}
	}
	h.markValueInvalid(c)
}

// flushKilled answers the FLUSH of a process that was killed by a signal. It commits nothing. If
// the process opened the descriptor or wrote through it, and the lock is PW or EX, the value
// becomes invalid.
func (h *handle) flushKilled(c *lockd.Call, wrote bool) fuse.Status {
	killed := process.Tgid(c.PID)
	h.mu.Lock()
	held := killed != 0 && killed == h.holderPID
	if h.work != nil && (wrote || held) {
		h.work.writeBuffer.Discard()
		h.updateWorkCharge()
	}
	h.mu.Unlock()
	if !wrote && !held {
		return fuse.OK
	}
	h.markValueInvalid(c)
	return fuse.OK
}

// markValueInvalid marks the value invalid if the handle's lock permits writing it.
func (h *handle) markValueInvalid(c *lockd.Call) {
	if !h.lock.Mode().Writes() {
		return
	}
	err := h.fs.host.Invalidate(c, &h.lock, h.ino)
	if err != nil && !errors.Is(err, lockd.ErrLost) {
		h.fs.log.Warn("cannot mark the value invalid after the end of its holder", "ino", h.ino, "err", err)
	}
}

// invalidateUnlessPersistent marks the value invalid if the lock ends with its descriptor.
func (h *handle) invalidateUnlessPersistent(c *lockd.Call) {
	l, _ := h.fs.host.DescribeLock(&h.lock)
	if n := h.currentNode(); n != nil && !n.Invalid && l.Flags&queue.Persistent == 0 {
		h.markValueInvalid(c)
	}
}

// Release answers the last close of a descriptor. It must not wait.
func (f *FS) Release(_ <-chan struct{}, in *fuse.ReleaseIn) { f.closeFile(f.handles.remove(in.Fh)) }

// close ends the handle: it commits what is left of the draft and releases the lock. A commit
// continues in a goroutine after close has returned, and later requests for the file wait for it.
// So does the invalidation of ioc.IvClose.
func (h *handle) close() {
	h.mu.Lock()
	_, uncommitted := h.work.uncommittedValue()
	commit := uncommitted && h.lock.Mode().Writes()
	invalidates := h.work != nil && h.work.invalidatesAtClose && h.lock.Mode().Writes()
	var owners []uint64
	if h.work != nil {
		owners, h.work.rangeOwners = h.work.rangeOwners, nil
	}
	h.mu.Unlock()
	h.releasePinnedFile()
	h.fs.dropHandleRanges(h.ino, owners)
	if h.permissions.Includes(permission.LocksBarred) {
		h.fs.openNodes.CountBarred(h.ino, -1)
	}
	if !commit && !invalidates {
		h.releaseLock()
		h.releaseMemory()
		h.fs.noteClose(h.ino, h.lock.OpenerUID)
		if h.openKind&openedEmpty != 0 {
			h.noteEmptyClose()
		}
		return
	}
	c := &lockd.Call{}
	if !nodeid.IsAlias(h.nodeID()) {
		c.Origin = h.fs
	}
	done := h.fs.hostMounts.pendingOps.Start(h.ino)
	h.fs.background.Go(func() {
		defer done()
		if errno := h.commit(c); errno != 0 {
			h.fs.log.Warn("cannot commit the value written before close", "ino", h.ino, "err", errno)
		} else if !invalidates && process.InOtherNamespace(h.lock.Opener) {
			h.invalidateIfPossiblyKilled(c)
		}
		if invalidates {
			h.invalidateUnlessPersistent(c)
		}
		h.releaseLock()
		h.releaseMemory()
		h.fs.noteClose(h.ino, h.lock.OpenerUID)
	})
}
