package fs

import (
	"syscall"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/lockd/memory"
)

// This file charges users for the daemon memory that their open files use (see package memory). The
// handle table charges a file's opener a fixed amount from OPEN to RELEASE. Anything that grows
// later has its own memory.Charge against the same user.

// fileBytes is the memory charged for an open file that holds no data. For a handle, it covers the
// handleWork struct and the handle's entries in the handle table and the table of open nodes.
const fileBytes = 512

// size returns the number of bytes that the listing's entries use.
func (l *fixedListing) size() (bytes int) {
	for i := range l.entries {
		bytes += entryBytes(l.entries[i].Name)
	}
	return bytes
}

// entryBytes returns the memory used by one listing entry, plus 25% for unused slice capacity.
func entryBytes(name string) int { return int(unsafe.Sizeof(fuse.DirEntry{}))*5/4 + len(name) }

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

// checkWriteMayWait must be called before a buffered write blocks, because a blocked write ties up
// a large request buffer. It returns ENOMEM if the user is too far over their memory limit.
//
// The request loop makes this check for other large requests. It skips buffered writes, because the
// file system must know if one has failed (see conn.Options.ServesAllWrites).
func (m *core) checkWriteMayWait(uid uint32) syscall.Errno {
	const maxRequestBytes = 1 << 20
	return errno(m.host.Memory().CheckCredit(uid, maxRequestBytes, memory.MaxCredit), treeCall)
}

// addFile registers an open file and puts its handle ID in the reply to an OPEN or OPENDIR. If the
// user's memory limit would be exceeded, addFile closes the file and returns an error instead.
func (m *core) addFile(in *fuse.OpenIn, file openFile, out *fuse.OpenOut) fuse.Status {
	if err := m.host.Memory().Check(in.Uid, file.fixedBytes()); err != nil {
		file.release(0)
		return status(err, treeCall)
	}
	out.Fh = m.handles.add(file, in.Uid)
	return fuse.OK
}

// chargeBuffers counts the growth of the handle's buffers (h.work) against the memory limit of the
// user who opened it. If it returns ENOMEM, the caller must undo the growth and call
// updateWorkCharge. The caller must hold mu.
func (vw *valueWriter) chargeBuffers(h *handle) syscall.Errno {
	return errno(vw.host.Memory().TrySet(&h.work.charge, h.work.size()), treeCall)
}

// updateCharge counts the current size of the handle's buffers (h.work) as memory used by the
// user who opened it. Unlike chargeWork, it ignores the memory limit. The caller must hold mu.
func (vw *valueWriter) updateCharge(h *handle) {
	if h.work != nil {
		vw.host.Memory().Set(&h.work.charge, h.work.size())
	}
}

// releaseMemory frees the buffers and queued notices of a closed handle.
func (h *handle) releaseMemory() {
	h.countAliasOpen(-1)
	h.mu.Lock()
	if h.work != nil {
		h.parts.writer.freeBuffers(h)
		h.endVersion()
	}
	h.mu.Unlock()
	h.parts.notices.discard(h)
}

// freeBuffers is called when a handle is closed. The caller must hold mu.
func (vw *valueWriter) freeBuffers(h *handle) {
	w := h.work
	if w.writeBuffer.IsPending() {
		vw.sizes.forgetWriter(h)
	}
	w.writeBuffer = writebuffer.Buffer{}
	w.pieces = nil
	vw.updateCharge(h)
}

// addUnflushedFile is like addFile, for a file that has no POSIX locks and no buffered writes, and so
// needs no FLUSH. Without one, a process that only follows events can exit while the daemon is frozen.
func (m *core) addUnflushedFile(in *fuse.OpenIn, file openFile, out *fuse.OpenOut) fuse.Status {
	out.OpenFlags = fuse.FOPEN_DIRECT_IO | fuse.FOPEN_NOFLUSH
	return m.addFile(in, file, out)
}

// reply completes the OPEN of a file with the given contents.
func (gf *generatedFiles) reply(in *fuse.OpenIn, contents virtualfile.File, out *fuse.OpenOut) fuse.Status {
	return gf.addUnflushedFile(in, newGeneratedFile(gf.freshness, contents), out)
}
