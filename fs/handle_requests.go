package fs

import (
	"cmp"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
)

// This file makes a handle an openFile. Each method calls the components that a request concerns,
// in the order that they need.

// read includes any uncommitted writes that were made through the handle.
func (h *handle) read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (int, fuse.Status) {
	n, st := h.parts.reader.readThroughOutage(h, cancel, in, buf)
	if !isPageRead(in) {
		h.parts.reader.settleRead(h, &in.InHeader, cancel, st)
	}
	return n, st
}

func (h *handle) poll(kh uint64, flags uint32) uint32 {
	h.parts.notices.notePoll(h, kh, flags)
	return h.parts.notices.pollEvents(h)
}

// write writes to the handle's write buffer, which is committed later. In the posix mount view,
// each write is committed immediately.
func (h *handle) write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	p := h.parts
	p.fence.noteWrite(h)
	if p.unreadFiles.has(h.ino) {
		p.unreadFiles.noteKernelSize(h.ino, in.Offset+uint64(len(data))) // as the kernel will have it
		p.unreadFiles.noteWrite(h.ino, in.Pid)
	}
	if scratch := p.scratchFiles.of(h); scratch != nil {
		return scratch.write(cancel, in, data)
	}
	if in.WriteFlags&fuse.WRITE_CACHE != 0 {
		return p.mappings.writePages(h, cancel, in, data)
	}
	return p.writer.checkAndWrite(h, cancel, in, data)
}

// resize handles ftruncate(2) in a mount view that buffers writes.
func (h *handle) resize(cancel <-chan struct{}, in *fuse.SetAttrIn) fuse.Status {
	if scratch := h.parts.scratchFiles.of(h); scratch != nil {
		return scratch.resize(cancel, in)
	}
	return h.parts.writer.resizeBuffer(h, cancel, in)
}

// flush handles one process closing a descriptor. It commits the write buffer if that process has
// written since the last commit, or for a redirection if its command ends. It also releases the
// process's fcntl(2) locks on the file.
func (h *handle) flush(cancel <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	p := h.parts
	p.fence.noteClose(h, in.Pid)
	if h.lock.Mode().Writes() && p.unreadFiles.has(h.ino) {
		p.unreadFiles.noteWrite(h.ino, in.Pid) // the close may commit a truncation
	}
	if in.Pid != h.lock.Opener {
		p.host.NoteHeirClose(&h.lock)
	}
	if p.host.HasFencedHolders() {
		p.host.NoteClose(p.call(&in.InHeader, cancel), &h.lock, h.ino, p.rangeOwners.ownersWith(h, in.LockOwner))
	}

	p.mappings.writeBackAtClose(h, cancel, in)
	if p.rangeOwners.HasAny() {
		p.rangeOwners.dropOwner(p.call(&in.InHeader, cancel), h, in.LockOwner)
	}

	p.scratchFiles.of(h).noteClose(&in.InHeader)
	st := fuse.OK
	if p.writer.needsFlush(h) {
		st = p.writer.flush(p.call(&in.InHeader, cancel), h, in.LockOwner)
	}
	if h.hasFlag(checksAtClose) && h.isLost(0) {
		return fuse.EIO
	}
	if st == fuse.OK && p.unreadFiles.hasCopiedNothing(h, &in.InHeader) {
		return fuse.Status(syscall.ESTALE)
	}
	return st
}

// sync commits the write buffer, regardless of which process wrote to it. If the lock has been
// lost, it fails even if there is nothing to commit, so that the caller doesn't conclude that all
// is well.
func (h *handle) sync(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	p := h.parts
	errno := p.writer.commit(p.call(&in.InHeader, cancel), h)
	if errno == 0 && h.isLost(0) {
		errno = syscall.EIO
	}
	p.reader.noteSync(h, process.Tgid(in.Pid))
	return fuse.Status(cmp.Or(errno, p.writer.unreportedFailure(h)))
}

// setLock handles flock(2) and fcntl(2).
func (h *handle) setLock(cancel <-chan struct{}, in *fuse.LkIn, wait bool) fuse.Status {
	return h.parts.fence.followLockCall(h, in, func() fuse.Status { return h.requestLock(cancel, in, wait) })
}

func (h *handle) requestLock(cancel <-chan struct{}, in *fuse.LkIn, wait bool) fuse.Status {
	p := h.parts
	p.unreadFiles.remove(h) // it has turned out to be for a lock
	if h.isPlaceholder() {
		return fuse.EINVAL
	}
	if st := p.await(&in.InHeader, cancel, p.hostMounts.pendingOps.DoneOf(h.ino)); st != fuse.OK {
		return st
	}
	if scratch := p.scratchFiles.of(h); scratch != nil {
		if err := scratch.makeOrdinary(p.call(&in.InHeader, cancel), wait); err != nil {
			return status(err, flockCall)
		}
	}
	if in.LkFlags&fuse.LK_FLOCK == 0 {
		return p.rangeLocks.setRange(h, cancel, in, wait)
	}

	st := p.locks.flock(h, cancel, in, wait)
	if st == fuse.OK && in.Lk.Typ != syscall.F_UNLCK {
		// The lease may expire while we wait for the kernel, so check the lock afterwards.
		p.freshness.awaitKernel(&in.InHeader, cancel)
		st = status(p.host.CheckLock(&h.lock), flockCall)
	}
	return st
}

// noteIoctl is called first for each ioctl(2).
func (h *handle) noteIoctl(in *fuse.IoctlIn, payload []byte) {
	h.parts.fence.noteIoctl(h, in, payload)
	const typeBits = 0xff00
	if in.Cmd&typeBits == ioc.CmdInfo&typeBits { // readers send others, as for isatty(3)
		h.parts.unreadFiles.remove(h)
	}
}

func (h *handle) handleForIoctl(*lockd.Call, uint32) (*handle, syscall.Errno) { return h, 0 }

func (h *handle) fixedBytes() int {
	if h.isOfChannel() {
		return fileBytes + channelLockBytes
	}
	return fileBytes
}
