package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Write writes to the handle's draft, which is committed later (commit.go). In a mount view without
// drafts it commits at once.
func (f *FS) Write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	file := f.handles.get(in.Fh)
	if w, ok := file.(virtualfile.WritableFile); ok {
		n, errno := w.Write(data)
		return uint32(n), fuse.Status(errno)
	}
	h, ok := file.(*handle)
	if !ok {
		return 0, fuse.EBADF
	}
	if in.WriteFlags&fuse.WRITE_CACHE != 0 {
		return h.writePages(cancel, in, data)
	}
	if errno := h.checkWrite(writeOwner(in)); errno != 0 {
		return 0, fuse.Status(errno)
	}
	if in.Uid != 0 {
		if errno := f.dropSetIDBits(f.call(&in.InHeader, nil), h.ino); errno != 0 {
			return 0, fuse.Status(errno)
		}
	}
	return h.write(cancel, in, data)
}

func (h *handle) write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	off, atEnd, limit := in.Offset, in.Flags&syscall.O_APPEND != 0, h.writeLimit()
	if h.fs.rules.writesPartly {
		if atEnd { // as dlmfs_file_open: O_APPEND makes no sense for a value block
			off, atEnd = 0, false
		}
		if off >= uint64(limit.Size) {
			return 0, fuse.Status(limit.Errno)
		}
		data = data[:min(len(data), limit.Size-int(off))]
	}
	if h.fs.rules.isWriteThrough {
		return h.writeUnbuffered(h.fs.call(&in.InHeader, cancel), writeOwner(in), writtenBytes{off, atEnd, data}, limit)
	}
	if st := h.lockToWrite(&in.InHeader, cancel, writeOwner(in)); st != fuse.OK {
		return 0, st
	}
	defer h.mu.Unlock()
	n := h.currentNode()
	if n == nil {
		return 0, fuse.Status(syscall.ESTALE)
	}
	h.fs.writingHandles.add(h)
	d := &h.ensureWork().writeBuffer
	d.Start(n.Value, n.Generation)
	d.AddWriter(in.LockOwner, in.WriteFlags&fuse.WRITE_LOCKOWNER != 0)
	errno := d.Write(data, off, atEnd, limit)
	if err := h.fs.host.CheckSpace(in.Uid, n, d.Len()); errno == 0 && err != nil {
		errno = d.Fail(commitErrno(err)) // at once, because shells ignore an error of the close
	}
	if errno = h.chargeWriteBuffer(errno); errno != 0 {
		h.refreshSize()
		return 0, fuse.Status(errno)
	}
	return uint32(len(data)), fuse.OK
}

// writeOwner returns the owner of byte-range locks that a WRITE names, 0 if it names none.
func writeOwner(in *fuse.WriteIn) uint64 {
	if in.WriteFlags&fuse.WRITE_LOCKOWNER == 0 {
		return 0
	}
	return in.LockOwner
}

// writtenBytes are the bytes of a WRITE and their place.
type writtenBytes struct {
	off   uint64
	atEnd bool // append to the newest value; off is then the end that the kernel knows
	data  []byte
}

// writeUnbuffered commits a write to the newest value.
func (h *handle) writeUnbuffered(c *lockd.Call, owner uint64, w writtenBytes, limit writebuffer.Limit) (uint32, fuse.Status) {
	commit := &statepb.Commit{}
	switch {
	case w.atEnd:
		commit.Change = &statepb.Commit_Append{Append: w.data}
	case w.off > uint64(limit.Size) || uint64(len(w.data)) > uint64(limit.Size)-w.off:
		return 0, fuse.Status(limit.Errno)
	default:
		commit.Change = &statepb.Commit_Write{Write: &statepb.Write{Offset: w.off, Bytes: w.data}}
	}
	if err := h.commitUnbuffered(c, owner, commit); err != nil {
		return 0, status(err, treeCall)
	}
	if n := h.currentNode(); w.atEnd && n != nil && uint64(len(n.Value)) != w.off+uint64(len(w.data)) {
		h.refreshSize() // the end was not where the kernel believes
	}
	return uint32(len(w.data)), fuse.OK
}

// lockToWrite locks mu for a write by an owner of byte-range locks. It first waits for a commit in
// progress, after which the lock may have another mode.
func (h *handle) lockToWrite(in *fuse.InHeader, cancel <-chan struct{}, owner uint64) fuse.Status {
	for {
		h.mu.Lock()
		committing := h.work.commitDone()
		if committing == nil && h.lock.Mode().Writes() {
			return fuse.OK
		}
		h.mu.Unlock()
		if errno := h.fs.checkWriteMayWait(in.Uid); errno != 0 {
			return fuse.Status(errno)
		}
		if st := h.fs.await(in, cancel, committing); st != fuse.OK {
			return st
		}
		if errno := h.checkWrite(owner); errno != 0 {
			return fuse.Status(errno)
		}
	}
}

// resize answers ftruncate(2) in a mount view with drafts.
func (h *handle) resize(cancel <-chan struct{}, in *fuse.SetAttrIn) fuse.Status {
	if errno := h.checkWrite(resizeOwner(in)); errno != 0 {
		return fuse.Status(errno)
	}
	if st := h.lockToWrite(&in.InHeader, cancel, resizeOwner(in)); st != fuse.OK {
		return st
	}
	defer h.mu.Unlock()
	n := h.currentNode()
	if n == nil {
		return fuse.Status(syscall.ESTALE)
	}
	h.fs.writingHandles.add(h)
	d := &h.ensureWork().writeBuffer
	d.Start(n.Value, n.Generation)
	d.AddWriter(in.LockOwner, in.Valid&fuse.FATTR_LOCKOWNER != 0)
	return fuse.Status(h.chargeWriteBuffer(d.Resize(in.Size, h.writeLimit())))
}

// resizeOwner returns the owner of byte-range locks that an ftruncate(2) names, 0 if it names none.
func resizeOwner(in *fuse.SetAttrIn) uint64 {
	if in.Valid&fuse.FATTR_LOCKOWNER == 0 {
		return 0
	}
	return in.LockOwner
}

// resizeUnbuffered answers ftruncate(2) in a mount view without drafts.
func (h *handle) resizeUnbuffered(c *lockd.Call, in *fuse.SetAttrIn) fuse.Status {
	owner := resizeOwner(in)
	return status(h.commitUnbuffered(c, owner, &statepb.Commit{Change: &statepb.Commit_Truncate{Truncate: in.Size}}), treeCall)
}

// Fallocate is not supported. Programs such as posix_fallocate(3) then write zeros instead.
func (f *FS) Fallocate(<-chan struct{}, *fuse.FallocateIn) fuse.Status {
	return fuse.Status(syscall.EOPNOTSUPP)
}
