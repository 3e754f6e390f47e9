package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// valueWriter writes values. It keeps a handle's writes in a buffer, decides which close commits
// them, and marks the value invalid if they are left unfinished. It owns each handle's writeState.
type valueWriter struct {
	*core
	emptyFiles  *emptyFiles
	ephemeral   *ephemeralFiles
	rangeOwners *rangeOwners
	sizes       *kernelSizes
	unlinked    *unlinkedFiles

	markCounts markCounts
}

func (vw *valueWriter) checkAndWrite(h *handle, cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	if errno := h.checkWrite(writeOwner(in)); errno != 0 {
		return 0, fuse.Status(errno)
	}
	if errno := vw.checkRingWrite(h, in, len(data)); errno != 0 {
		return 0, vw.refuseWrite(h, writebuffer.Writer{Owner: writeOwner(in)}, errno)
	}
	if errno := vw.checkEphemeralOutput(h); errno != 0 {
		return 0, vw.refuseWrite(h, writebuffer.Writer{Owner: writeOwner(in)}, errno)
	}
	if in.Uid != 0 {
		if errno := vw.dropSetIDBits(vw.call(&in.InHeader, nil), h.ino); errno != 0 {
			return 0, vw.refuseWrite(h, writebuffer.Writer{Owner: writeOwner(in)}, errno)
		}
	}
	return vw.write(h, cancel, in, data)
}

func (vw *valueWriter) write(h *handle, cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	off := in.Offset
	atEnd := in.Flags&syscall.O_APPEND != 0
	limit := vw.writeLimit(h)
	if vw.rules.writesPartly {
		if atEnd { // as in dlmfs_file_open: a value block cannot be appended to
			off = 0
			atEnd = false
		}
		if off >= uint64(limit.Size) {
			return 0, fuse.Status(limit.Errno)
		}
		data = data[:min(len(data), limit.Size-int(off))]
	}
	if vw.rules.isWriteThrough {
		return vw.writeUnbuffered(vw.call(&in.InHeader, cancel), h, writeOwner(in), writtenBytes{off, atEnd, data}, limit)
	}

	writer := writebuffer.Writer{Owner: writeOwner(in), IsMapping: in.WriteFlags&fuse.WRITE_LOCKOWNER == 0}
	if errno := vw.proveQuorumForWrite(h, cancel, in); errno != 0 {
		return 0, vw.refuseWrite(h, writer, errno)
	}
	st := vw.editBuffer(h, &in.InHeader, cancel, writer, func(buffer *writebuffer.Buffer, e writebuffer.Edit) syscall.Errno {
		switch {
		case atEnd:
			return buffer.Append(e, data)
		case off == 0 && h.flags&writesReplace != 0:
			vw.sizes.refreshSize(h)
			return buffer.Rewrite(e, data)
		case off == 0 && vw.rules.truncate == ignoreTruncate:
			buffer.Restart() // this view has no other way to start a new value
		}
		return buffer.Write(e, data, off)
	})
	if st != fuse.OK {
		return 0, st
	}
	return uint32(len(data)), fuse.OK
}

// bufferChange reports a write or an ftruncate(2) to a write buffer. It runs with handle.mu held.
type bufferChange func(*writebuffer.Buffer, writebuffer.Edit) syscall.Errno

func (vw *valueWriter) editBuffer(h *handle, in *fuse.InHeader, cancel <-chan struct{}, writer writebuffer.Writer, change bufferChange) fuse.Status {
	if st := vw.lockToWrite(h, in, cancel, writer); st != fuse.OK {
		return st
	}
	defer h.mu.Unlock()
	n := h.currentNode()
	if n == nil {
		return fuse.Status(syscall.ESTALE)
	}

	uid := in.Uid
	admit := func(length int) syscall.Errno {
		if err := vw.host.CheckSpace(uid, n, length); err != nil {
			return commitErrno(err) // fail early, because shells ignore errors from close
		}
		return vw.chargeBuffers(h)
	}
	vw.noteRedirectedWrite(h, in.Pid)
	edit := writebuffer.Edit{Writer: writer, Current: versionOf(n), Limit: vw.writeLimit(h), Admit: admit}
	errno := change(&h.ensureWork().writeBuffer, edit)
	vw.settleBuffer(h)
	if errno == 0 && !h.hasWriteLock() {
		return fuse.EIO // the lock was lost before the host knew of this write, so no mark covers it
	}
	return fuse.Status(errno)
}

// refuseWrite reports to the write buffer that a write has failed before it got there.
func (vw *valueWriter) refuseWrite(h *handle, writer writebuffer.Writer, errno syscall.Errno) fuse.Status {
	if vw.rules.isWriteThrough {
		return fuse.Status(errno)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	errno = h.ensureWork().writeBuffer.Refuse(writer, errno)
	vw.settleBuffer(h)
	return fuse.Status(errno)
}

// writeOwner returns the byte-range lock owner named in a WRITE, or 0 if there is none.
func writeOwner(in *fuse.WriteIn) uint64 {
	if in.WriteFlags&fuse.WRITE_LOCKOWNER == 0 {
		return 0
	}
	return in.LockOwner
}

// writtenBytes is the data and position of a WRITE.
type writtenBytes struct {
	off   uint64
	atEnd bool // append to the latest value; off is then the kernel's idea of the end
	data  []byte
}

// writeUnbuffered commits a single write, bypassing the write buffer. The write is applied on top
// of whatever value the file has at the time of the commit.
func (vw *valueWriter) writeUnbuffered(c *lockd.Call, h *handle, owner uint64, w writtenBytes, limit writebuffer.Limit) (uint32, fuse.Status) {
	commit := &statepb.Commit{}
	switch {
	case w.atEnd:
		commit.Change = &statepb.Commit_Append{Append: w.data}
	case w.off > uint64(limit.Size) || uint64(len(w.data)) > uint64(limit.Size)-w.off:
		return 0, fuse.Status(limit.Errno)
	default:
		commit.Change = &statepb.Commit_Write{Write: &statepb.Write{Offset: w.off, Bytes: w.data}}
	}

	if err := vw.commitUnbuffered(c, h, owner, commit); err != nil {
		return 0, status(err, treeCall)
	}
	if n := h.currentNode(); w.atEnd && n != nil && uint64(len(n.Value)) != w.off+uint64(len(w.data)) {
		vw.sizes.refreshSize(h) // the append did not land where the kernel expected
	}
	return uint32(len(w.data)), fuse.OK
}

// lockToWrite acquires h.mu for a buffered write, and returns with h.mu held only on success. It
// first waits for any commit in progress. The handle's lock may be converted during that wait, so
// lockToWrite then calls checkWrite to confirm that the write is still allowed.
func (vw *valueWriter) lockToWrite(h *handle, in *fuse.InHeader, cancel <-chan struct{}, writer writebuffer.Writer) fuse.Status {
	for {
		h.mu.Lock()
		committing := h.writes().commitDone()
		if committing == nil && h.work != nil {
			committing = h.work.lent.pendingClose()
		}
		if committing == nil && h.hasWriteLock() {
			return fuse.OK
		}
		h.mu.Unlock()

		if errno := vw.checkWriteMayWait(in.Uid); errno != 0 {
			return vw.refuseWrite(h, writer, errno)
		}
		if st := vw.await(in, cancel, committing); st != fuse.OK {
			return st
		}
		if errno := h.checkWrite(writer.Owner); errno != 0 {
			return fuse.Status(errno)
		}
	}
}

func (vw *valueWriter) resizeBuffer(h *handle, cancel <-chan struct{}, in *fuse.SetAttrIn) fuse.Status {
	if errno := h.checkWrite(resizeOwner(in)); errno != 0 {
		return fuse.Status(errno)
	}
	vw.endWriteRun(h, in)
	writer := writebuffer.Writer{Owner: resizeOwner(in), IsMapping: in.Valid&fuse.FATTR_LOCKOWNER == 0}
	return vw.editBuffer(h, &in.InHeader, cancel, writer, func(buffer *writebuffer.Buffer, e writebuffer.Edit) syscall.Errno {
		if in.Size > uint64(len(e.Current.Value)) {
			vw.sizes.pin(h)
		}
		return buffer.Resize(e, in.Size)
	})
}

// resizeOwner returns the byte-range lock owner named in an ftruncate(2), or 0 if there is none.
func resizeOwner(in *fuse.SetAttrIn) uint64 {
	if in.Valid&fuse.FATTR_LOCKOWNER == 0 {
		return 0
	}
	return in.LockOwner
}

// resizeUnbuffered handles ftruncate(2) in a write-through mount view.
func (vw *valueWriter) resizeUnbuffered(c *lockd.Call, h *handle, in *fuse.SetAttrIn) fuse.Status {
	vw.endWriteRun(h, in)
	owner := resizeOwner(in)
	return status(vw.commitUnbuffered(c, h, owner, &statepb.Commit{Change: &statepb.Commit_Truncate{Truncate: in.Size}}), treeCall)
}

// writeLimit returns the maximum size of a value written through the handle, and the errno for
// exceeding it.
func (vw *valueWriter) writeLimit(h *handle) writebuffer.Limit {
	rules := vw.rules
	size := int(vw.host.View().Limits().ValueLen)
	if rules.fixedSize != 0 {
		size = min(size, rules.fixedSize)
	}
	return writebuffer.Limit{Size: size, Errno: rules.fullErrno}
}

// truncateAtOpen implements O_TRUNC. Depending on the mount view, it truncates in the write buffer,
// commits immediately, or does nothing.
func (vw *valueWriter) truncateAtOpen(c *lockd.Call, h *handle) syscall.Errno {
	n := h.currentNode()
	if n == nil {
		if errno := syscall.Errno(vw.truncate(c, h.ino, 0)); errno != syscall.ESTALE {
			return errno
		}
		return vw.openNodes.Truncate(h.ino)
	}

	if isNew := n.Generation == 0 && n.UID == c.UID; !isNew && vw.rules.truncate != ignoreTruncate {
		if errno := vw.dropSetIDBits(c, h.ino); errno != 0 {
			return errno
		}
	}

	switch vw.rules.truncate {
	case truncateImmediately:
		if n.Generation > 0 {
			return syscall.Errno(vw.truncate(c, h.ino, 0))
		}
		return vw.emptyFiles.touch(c, h.ino)
	case truncateInBuffer:
		if n.Generation > 0 || h.lock.Mode() == queue.None {
			h.mu.Lock()
			h.ensureWork().writeBuffer.Truncate(versionOf(n), h.hasWriteLock())
			vw.settleBuffer(h)
			h.mu.Unlock()
		}
	}
	return 0
}

// truncate commits a change to the length of a file's value, without taking a lock.
func (vw *valueWriter) truncate(c *lockd.Call, ino, size uint64) fuse.Status {
	err := vw.unlinked.retryWithRetention(c, ino, func() error {
		_, err := vw.host.Commit(c, nil, &statepb.Commit{Ino: ino, Posix: true, Change: &statepb.Commit_Truncate{Truncate: size}})
		return err
	})
	return status(err, treeCall)
}
