package fs

import (
	"cmp"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
)

// This file makes a handle an openFile. Each method calls the components that a request concerns, in
// the order that they need.

// read includes any uncommitted writes that were made through the handle.
func (h *handle) read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (int, fuse.Status) {
	n, st := h.fs.reader.readThroughOutage(h, cancel, in, buf)
	if !isPageRead(in) {
		h.fs.reader.settleRead(h, &in.InHeader, cancel, st)
	}
	return n, st
}

func (h *handle) poll(kh uint64, flags uint32) uint32 {
	h.fs.notices.notePoll(h, kh, flags)
	return h.fs.notices.pollEvents(h)
}

// write writes to the handle's write buffer, which is committed later. In the posix mount view, each
// write is committed immediately.
func (h *handle) write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	f := h.fs
	f.fence.noteWrite(h)
	if f.unreadFiles.has(h.ino) {
		f.unreadFiles.noteKernelSize(h.ino, in.Offset+uint64(len(data))) // as the kernel will have it
		f.unreadFiles.noteWrite(h.ino, in.Pid)
	}
	if scratch := f.scratchFiles.of(h); scratch != nil {
		return scratch.write(cancel, in, data)
	}
	if in.WriteFlags&fuse.WRITE_CACHE != 0 {
		return f.mappings.writePages(h, cancel, in, data)
	}
	return f.writer.checkAndWrite(h, cancel, in, data)
}

// resize handles ftruncate(2) in a mount view that buffers writes.
func (h *handle) resize(cancel <-chan struct{}, in *fuse.SetAttrIn) fuse.Status {
	if scratch := h.fs.scratchFiles.of(h); scratch != nil {
		return scratch.resize(cancel, in)
	}
	return h.fs.writer.resizeBuffer(h, cancel, in)
}

// flush handles one process closing a descriptor. It commits the write buffer if that process has
// written since the last commit, or for a redirection if its command ends. It also releases the
// process's fcntl(2) locks on the file.
func (h *handle) flush(cancel <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	f := h.fs
	f.fence.noteClose(h, in.Pid)
	if h.lock.Mode().Writes() && f.unreadFiles.has(h.ino) {
		f.unreadFiles.noteWrite(h.ino, in.Pid) // the close may commit a truncation
	}
	if in.Pid != h.lock.Opener {
		f.host.NoteHeirClose(&h.lock)
	}
	if f.host.HasFencedHolders() {
		f.host.NoteClose(f.call(&in.InHeader, cancel), &h.lock, h.ino, f.rangeOwners.ownersWith(h, in.LockOwner))
	}

	f.mappings.writeBackAtClose(h, cancel, in)
	if f.rangeOwners.HasAny() {
		f.rangeOwners.dropOwner(f.call(&in.InHeader, cancel), h, in.LockOwner)
	}

	f.scratchFiles.of(h).noteClose(&in.InHeader)
	st := fuse.OK
	if f.writer.needsFlush(h) {
		st = f.writer.flush(f.call(&in.InHeader, cancel), h, in.LockOwner)
	}
	if h.hasFlag(checksAtClose) && h.isLost(0) {
		return fuse.EIO
	}
	if st == fuse.OK && f.unreadFiles.hasCopiedNothing(h, &in.InHeader) {
		return fuse.Status(syscall.ESTALE)
	}
	return st
}

// sync commits the write buffer, regardless of which process wrote to it. If the lock has been lost, it
// fails even if there is nothing to commit, so that the caller doesn't conclude that all is well.
func (h *handle) sync(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	f := h.fs
	errno := f.writer.commit(f.call(&in.InHeader, cancel), h)
	if errno == 0 && h.isLost(0) {
		errno = syscall.EIO
	}
	f.reader.noteSync(h, process.Tgid(in.Pid))
	return fuse.Status(cmp.Or(errno, f.writer.unreportedFailure(h)))
}

// setLock handles flock(2) and fcntl(2).
func (h *handle) setLock(cancel <-chan struct{}, in *fuse.LkIn, wait bool) fuse.Status {
	return h.fs.fence.followLockCall(h, in, func() fuse.Status { return h.requestLock(cancel, in, wait) })
}

func (h *handle) requestLock(cancel <-chan struct{}, in *fuse.LkIn, wait bool) fuse.Status {
	f := h.fs
	f.unreadFiles.remove(h) // it has turned out to be for a lock
	if h.isPlaceholder() {
		return fuse.EINVAL
	}
	if st := f.await(&in.InHeader, cancel, f.hostMounts.pendingOps.DoneOf(h.ino)); st != fuse.OK {
		return st
	}
	if scratch := f.scratchFiles.of(h); scratch != nil {
		if err := scratch.makeOrdinary(f.call(&in.InHeader, cancel), wait); err != nil {
			return status(err, flockCall)
		}
	}
	if in.LkFlags&fuse.LK_FLOCK == 0 {
		return f.rangeLocks.setRange(h, cancel, in, wait)
	}

	st := f.locks.flock(h, cancel, in, wait)
	if st == fuse.OK && in.Lk.Typ != syscall.F_UNLCK {
		// The lease may expire while we wait for the kernel, so check the lock afterwards.
		f.freshness.awaitKernel(&in.InHeader, cancel)
		st = status(f.host.CheckLock(&h.lock), flockCall)
	}
	return st
}

// noteIoctl is called first for each ioctl(2).
func (h *handle) noteIoctl(in *fuse.IoctlIn, payload []byte) {
	h.fs.fence.noteIoctl(h, in, payload)
	const typeBits = 0xff00
	if in.Cmd&typeBits == ioc.CmdInfo&typeBits { // readers send others, as for isatty(3)
		h.fs.unreadFiles.remove(h)
	}
}

func (h *handle) handleForIoctl(*lockd.Call, uint32) (*handle, syscall.Errno) { return h, 0 }

// release stops the background open of a placeholder first.
func (h *handle) release(id uint64) {
	if h.isPlaceholder() {
		h.fs.backgroundOpens.withdraw(id)
	}
	h.fs.unreadFiles.remove(h)
	h.close()
	h.fs.fence.forget(h) // last, because close drops byte ranges that refer to the record
}

// closeAtUnmount closes a handle that its program did not close. Uncommitted writes may be incomplete,
// so they are discarded and the file keeps its old value. The descriptor stays in the fence table,
// because its holder may still be running.
func (h *handle) closeAtUnmount() {
	f := h.fs
	f.host.RevokeUnclosed(&h.lock, h.ino, f.rangeOwners.ownersWith(h))
	f.writer.abandonWrites(h)
	f.unreadFiles.remove(h)
	h.close()
}

func (h *handle) fixedBytes() int {
	if h.isOfChannel() {
		return fileBytes + channelLockBytes
	}
	return fileBytes
}

// noteSessionLoss invalidates the file's pages. It also wakes programs that are in poll(2), so that they
// notice the loss of their byte-range locks.
func (h *handle) noteSessionLoss() {
	if !h.isOfChannel() {
		h.fs.invalidations.Inode(0, h.nodeID(), 0, 0)
		h.fs.notices.wakePollers(h)
	}
}
