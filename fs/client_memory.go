package fs

import (
	"syscall"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/lockd/memory"
)

// This file has the sizes that users are charged in the host's client memory (package memory). The
// table of handles charges the opener of a file for what the file has from its OPEN to its RELEASE.
// Whatever grows later has a memory.Charge of its own, for the same user.

// fileBytes is the memory of an open file that has no data: for a handle also its handleWork, and
// its places in the tables of handles and open nodes.
const fileBytes = 512

// fixedBytes returns the memory of an open file that does not change until its RELEASE.
func fixedBytes(file openFile) int {
	bytes := fileBytes
	switch file := file.(type) {
	case virtualfile.File:
		bytes += file.FixedBytes()
	case *fixedListing:
		bytes += file.size()
	}
	return bytes
}

// size returns the memory of a listing's entries.
func (l *fixedListing) size() (bytes int) {
	for i := range l.entries {
		bytes += entryBytes(l.entries[i].Name)
	}
	return bytes
}

// entryBytes returns the memory of one entry of a listing, with room for the growth of its slice.
func entryBytes(name string) int { return int(unsafe.Sizeof(fuse.DirEntry{}))*5/4 + len(name) }

// hasReservedMemory reports whether an OPEN had the memory for its file already: in the daemon before, or
// at the MKNOD that has just made the file.
func (f *FS) hasReservedMemory(in *fuse.OpenIn, ino uint64) bool {
	if f.kernel.HasReservedMemory(in.Unique) {
		return true
	}
	n := f.node(ino)
	return n != nil && n.UID == in.Uid && f.emptyFiles.createdSlot(ino).Load() == ino
}

// checkWriteMayWait returns ENOMEM if a user has used up its last credit. The loop refuses no write
// to a draft, so the few that must wait, each with a large buffer, are limited here.
func (f *FS) checkWriteMayWait(uid uint32) syscall.Errno {
	const maxRequestBytes = 1 << 20
	return errno(f.host.Memory().CheckCredit(uid, maxRequestBytes, memory.MaxCredit), treeCall)
}

// addFile answers an OPEN or OPENDIR with a file, or closes the file if its opener gets no memory.
func (f *FS) addFile(in *fuse.OpenIn, file openFile, out *fuse.OpenOut) fuse.Status {
	if err := f.host.Memory().Check(in.Uid, fixedBytes(file)); err != nil {
		f.closeFile(file)
		return status(err, treeCall)
	}
	out.Fh = f.handles.add(file, in.Uid)
	return fuse.OK
}

// size returns the memory of the values that a handle writes.
func (w *handleWork) size() int {
	bytes := w.writeBuffer.Memory()
	for i := range w.pieces {
		bytes += cap(w.pieces[i].Bytes)
	}
	return bytes
}

// chargeWork charges the user after the handle's work has grown. After ENOMEM the caller must drop
// what it has added, and call updateWorkCharge. The caller holds mu.
func (h *handle) chargeWork() syscall.Errno {
	return errno(h.fs.host.Memory().TrySet(&h.work.charge, h.work.size()), treeCall)
}

// updateWorkCharge corrects the charge after any other change of the handle's work. It cannot fail.
// The caller holds mu.
func (h *handle) updateWorkCharge() {
	if h.work != nil {
		h.fs.host.Memory().Set(&h.work.charge, h.work.size())
	}
}

// chargeWriteBuffer charges the user after a write to the draft, and returns the errno of that write. If
// the user gets no memory, the draft fails instead. The caller holds mu.
func (h *handle) chargeWriteBuffer(errno syscall.Errno) syscall.Errno {
	if refusal := h.chargeWork(); refusal != 0 {
		errno = h.work.writeBuffer.Fail(refusal)
		h.updateWorkCharge()
	}
	return errno
}

// releaseMemory drops the work and the notices of a handle that is closed.
func (h *handle) releaseMemory() {
	h.countAliasOpen(-1)
	h.mu.Lock()
	if w := h.work; w != nil {
		w.writeBuffer, w.pieces = writebuffer.Buffer{}, nil
		h.resetPartialRead()
		h.updateWorkCharge()
	}
	h.mu.Unlock()
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	h.isClosed = true
	if h.notices != nil {
		h.notices.queue = nil
		h.updateNoticesCharge()
	}
}

// replyVirtual answers an OPEN with a virtual file.
func (f *FS) replyVirtual(in *fuse.OpenIn, file virtualfile.File, out *fuse.OpenOut) fuse.Status {
	out.OpenFlags = fuse.FOPEN_DIRECT_IO
	return f.addFile(in, file, out)
}
