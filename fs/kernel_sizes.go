package fs

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// The kernel caches one size per file, shared by all processes. lseek(2) with SEEK_END, the offset
// after an append, sendfile(2), splice(2), copy_file_range(2) and mappings all use it, mostly
// without asking the daemon. Package sizes corrects it after the value has changed on another host
// or through another mount.
//
// A file with uncommitted writes has two sizes: the writer's, and the committed one for everyone
// else. stat(2) returns what the daemon replies, so each caller gets its own. But the kernel takes
// its one size from any reply:
//
//   - It normally has the writer's size.
//   - While the file is also open elsewhere, it has at least the committed size, because sendfile(2)
//     and copy_file_range(2) would otherwise cut a reader's copy short. A reader's lseek(2) sets it
//     to the committed size.
//   - A writer that depends on it pins it, because a reader must never damage the value. That is a
//     writer that appends, seeks to the end, maps the file, or extends it as if to map it.

// kernelSizes decides which size the kernel has for a file, and which one each caller gets.
type kernelSizes struct {
	*core

	writingHandles writingHandles
}

// sizeSharing records how a writer and the readers have used the kernel's size.
type sizeSharing struct {
	isPinned  bool // the kernel must keep the writer's size
	isShared  bool // the kernel has been given the committed size instead of the writer's
	isClosing bool // the last close is committing, so the writer's size is everyone's
}

// writingHandles records the handles that have uncommitted writes to each resource: the holder of
// its write lock, a borrower, and any that have lost their locks since.
type writingHandles struct {
	count   atomic.Int64
	mu      sync.Mutex
	handles map[uint64][]*handle // the slices are never modified
}

func (w *writingHandles) set(h *handle, isWriting bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	old := w.handles[h.ino]
	switch i := slices.Index(old, h); {
	case isWriting == (i >= 0):
	case isWriting:
		if w.handles == nil {
			w.handles = make(map[uint64][]*handle)
		}
		w.handles[h.ino] = append(slices.Clip(old), h)
	case len(old) == 1:
		delete(w.handles, h.ino)
	default:
		w.handles[h.ino] = slices.Concat(old[:i], old[i+1:])
	}
	w.count.Store(int64(len(w.handles)))
}

func (w *writingHandles) get(ino uint64) []*handle {
	if w.count.Load() == 0 {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.handles[ino]
}

// trackUncommittedSize is called after a change to the write buffer. The caller must hold h.mu.
func (ks *kernelSizes) trackUncommittedSize(h *handle, hasDroppedWrites bool) {
	w := h.work
	isWriting := w.isPending() && h.hasWriteLock()
	ks.writingHandles.set(h, isWriting)
	if hasDroppedWrites || (!isWriting && w.sizeSharing.isShared) {
		ks.refreshSize(h)
	}
}

// forgetWriter is called when a handle is closed with uncommitted writes.
func (ks *kernelSizes) forgetWriter(h *handle) { ks.writingHandles.set(h, false) }

// hasWriters reports whether any handle of the mount has uncommitted writes.
func (ks *kernelSizes) hasWriters() bool { return ks.writingHandles.count.Load() != 0 }

// pin makes the kernel keep the writer's size. The caller must hold h.mu.
func (ks *kernelSizes) pin(h *handle) { h.ensureWork().sizeSharing.isPinned = true }

// noteLastClose records whether the last close commits the handle's writes. The caller must hold
// h.mu.
func (ks *kernelSizes) noteLastClose(h *handle, commits bool) { h.work.sizeSharing.isClosing = commits }

// uncommittedSize is a snapshot of a writer's size.
type uncommittedSize struct {
	sizeSharing
	writer *handle
	bytes  uint64
}

// uncommittedSizeOf looks for writes to a resource through the given node ID. Each alias is a
// separate inode to the kernel, with a size of its own.
func (ks *kernelSizes) uncommittedSizeOf(node, ino uint64) (size uncommittedSize, ok bool) {
	for _, h := range ks.writingHandles.get(ino) {
		h.mu.Lock()
		value, isPending := h.writes().uncommittedValue()
		size = uncommittedSize{h.work.sizeSharing, h, uint64(len(value))}
		size.isPinned = size.isPinned || h.flags&openedAppend != 0
		ok = isPending && h.hasWriteLock() && (h.nodeID() == node || size.isClosing)
		h.mu.Unlock()
		if ok {
			break
		}
	}
	return size, ok && ks.rules.fixedSize == 0
}

// writersSize is like uncommittedSizeOf, but returns only the number of bytes.
func (ks *kernelSizes) writersSize(node, ino uint64) (bytes uint64, isUncommitted bool) {
	size, isUncommitted := ks.uncommittedSizeOf(node, ino)
	return size.bytes, isUncommitted
}

// noteKernelSize records that a reply gives the kernel a size.
func (u uncommittedSize) noteKernelSize(size uint64) {
	if size != u.bytes {
		u.writer.mu.Lock()
		defer u.writer.mu.Unlock()
		u.writer.work.sizeSharing.isShared = true
	}
}

// kernelSize returns the size that the kernel should have for n under the given node ID.
func (ks *kernelSizes) kernelSize(node uint64, n *state.Node) uint64 {
	u, isUncommitted := ks.uncommittedSizeOf(node, n.Ino)
	if !isUncommitted {
		return ks.rules.shownSize(len(n.Value))
	}
	if u.isPinned || u.isClosing || ks.openNodes.Count(n.Ino) == 1 {
		return u.bytes
	}
	size := max(u.bytes, uint64(len(n.Value)))
	u.noteKernelSize(size)
	return size
}

// showCallersSize replaces the kernel's size in the reply to a GETATTR with the caller's.
func (ks *kernelSizes) showCallersSize(in *fuse.GetAttrIn, attr *fuse.Attr) {
	if !ks.hasWriters() || ks.isOwnThread(in.Pid) {
		return
	}
	ino := ks.inoOf(in.NodeId)
	u, isUncommitted := ks.uncommittedSizeOf(in.NodeId, ino)
	n := ks.host.View().Node(ino)
	if !isUncommitted || u.isClosing || n == nil {
		return
	}

	isWriter, mustKeepKernelSize := false, u.isPinned
	if in.Flags()&fuse.FUSE_GETATTR_FH != 0 {
		isWriter = ks.handles.getHandle(in.Fh()) == u.writer
	} else {
		ks.park(&in.InHeader)
		call := process.StatCallOf(in.Pid)
		if call == process.NoStat || (call == process.UnknownCall && u.isPinned) {
			return
		}
		isWriter = call == process.StatOfWriter || (call != process.StatOfReader && u.writer.isHolder(in.Pid))
		isWriter = isWriter || isCatInto(in.Pid, u.writer)
		// An unknown call may be a permission check, whose reply the kernel must not ignore.
		mustKeepKernelSize = call != process.UnknownCall
	}

	size := uint64(len(n.Value))
	if isWriter {
		size = u.bytes
	}
	if mustKeepKernelSize && size != attr.Size {
		// The kernel passes a reply that an invalidation has overtaken to stat(2), but does not store it.
		_ = ks.kernel.InvalInode(in.NodeId, -1, 0) // fails only after unmounting
	} else {
		u.noteKernelSize(size)
	}
	setAttrSize(attr, size)
}

// isCatInto reports whether a thread is a cat(1) whose output goes to the writer's file, as in
// `{ cat F; echo x; } >F`. cat skips an input that is also its output, unless its size is 0, so it
// must get the writer's size. It then reads to EOF anyway. Other programs in its place, such as
// bash's `.` and tail(1), read only as much as the size says, and so need the committed one.
func isCatInto(thread uint32, writer *handle) bool {
	return process.Comm(thread) == "cat" && process.OutputsTo(thread, writer.lock.File)
}

// prepareSeekToEnd is called for the GETATTR of an lseek(2). The kernel then seeks by its own size,
// and ignores the reply if another process's has come in between. So for a writer, the kernel's size
// must be right before the reply.
func (ks *kernelSizes) prepareSeekToEnd(h *handle, in *fuse.InHeader) fuse.Status {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.hasWriteLock() || ks.rules.truncate != truncateInBuffer {
		return fuse.OK
	}
	sharing := &h.ensureWork().sizeSharing
	if !sharing.isPinned && h.work.isPending() {
		// This voids the replies that are still on their way. It fails only after unmounting.
		_ = ks.kernel.InvalInode(h.nodeID(), -1, 0)
	}
	sharing.isPinned = true
	if !sharing.isShared {
		return fuse.OK
	}

	h.mu.Unlock()
	ks.park(in)
	isRefreshed := ks.staleSizes.RefreshNow(h.nodeID())
	h.mu.Lock()
	if !isRefreshed {
		return fuse.EIO
	}
	sharing.isShared = false
	return fuse.OK
}

// prepareSizeForReader is called by OPEN, because a reader may go straight to sendfile(2).
func (ks *kernelSizes) prepareSizeForReader(h *handle) {
	if !ks.hasWriters() {
		return
	}
	u, isUncommitted := ks.uncommittedSizeOf(h.nodeID(), h.ino)
	if !isUncommitted || u.isPinned || u.writer == h {
		return
	}
	if n := h.currentNode(); n != nil && u.bytes < uint64(len(n.Value)) {
		ks.staleSizes.Add(h.nodeID(), func() bool { return true })
	}
}

// exportHandle adds a handle's use of the kernel's size to a handover. The caller must hold h.mu.
func (ks *kernelSizes) exportHandle(h *handle, x *HandleHandover) {
	x.MayShareSize = !h.work.sizeSharing.isPinned
	x.HasSharedSize = h.work.sizeSharing.isShared
}

func (ks *kernelSizes) importHandle(h *handle, x *HandleHandover) {
	h.ensureWork().sizeSharing = sizeSharing{isPinned: !x.MayShareSize, isShared: x.HasSharedSize}
}

// refreshSize makes the kernel fetch the size of the handle's file again. It is needed after
// requests that leave the kernel with a wrong size. For example, written bytes may have been
// discarded, or an append may have landed at a different offset than the kernel assumed.
func (ks *kernelSizes) refreshSize(h *handle) {
	if h.isOfChannel() {
		return
	}
	ks.staleSizes.Add(h.nodeID(), func() bool { return true })
	ks.invalidations.Inode(0, h.nodeID(), 0, 0)
}
