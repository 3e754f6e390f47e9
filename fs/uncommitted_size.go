package fs

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// A file with uncommitted writes has two sizes: the writer's, and the committed one for everyone
// else. stat(2) returns what the daemon replies, so each caller gets its own. But the kernel also
// keeps one size for all processes (see kernel_size.go), and takes it from any reply:
//
//   - It normally has the writer's size. Shrinking that would drop the writer's mapped pages.
//   - While the file is also open elsewhere, it has at least the committed size, because sendfile(2)
//     and copy_file_range(2) would otherwise cut a reader's copy short.
//   - lseek(2) asks for the size and then uses the kernel's, so that reply has the caller's size.
//     Another reply can come in between; see isMisplacedWrite.

// sizeSharing records how a writer and the readers have used the kernel's size.
type sizeSharing struct {
	isMapped     bool // the writer may have a mapping, so the kernel must keep its size
	isShared     bool // the kernel has been given the committed size instead of the writer's
	hasSoughtEnd bool // the writer has used SEEK_END since its last write
	isClosing    bool // the last close is committing, so the writer's size is everyone's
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

// trackUncommittedSize is called after a change to the write buffer. The caller must hold mu.
func (h *handle) trackUncommittedSize(hasDroppedWrites bool) {
	w := h.work
	isWriting := w.writeBuffer.IsPending() && h.hasWriteLock()
	h.fs.writingHandles.set(h, isWriting)
	if isWriting {
		return
	}
	if hasDroppedWrites || w.sizeSharing.isShared {
		h.refreshSize()
	}
	w.sizeSharing = sizeSharing{isMapped: w.sizeSharing.isMapped}
}

// uncommittedSize is a snapshot of a writer's size.
type uncommittedSize struct {
	sizeSharing
	writer *handle
	bytes  uint64
}

// uncommittedSizeOf looks for writes to a resource through the given node ID. Each alias is a
// separate inode to the kernel, with a size of its own.
func (f *FS) uncommittedSizeOf(node, ino uint64) (size uncommittedSize, ok bool) {
	for _, h := range f.writingHandles.get(ino) {
		h.mu.Lock()
		value, isPending := h.work.uncommittedValue()
		size = uncommittedSize{h.work.sizeSharing, h, uint64(len(value))}
		ok = isPending && h.hasWriteLock() && (h.nodeID() == node || size.isClosing)
		h.mu.Unlock()
		if ok {
			break
		}
	}
	return size, ok && f.rules.fixedSize == 0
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
func (f *FS) kernelSize(node uint64, n *state.Node) uint64 {
	u, isUncommitted := f.uncommittedSizeOf(node, n.Ino)
	if !isUncommitted {
		return f.rules.shownSize(len(n.Value))
	}
	if u.isMapped || u.isClosing || f.openNodes.Count(n.Ino) == 1 {
		return u.bytes
	}
	size := max(u.bytes, uint64(len(n.Value)))
	u.noteKernelSize(size)
	return size
}

// showCallersSize replaces the kernel's size in the reply to a GETATTR with the caller's.
func (f *FS) showCallersSize(in *fuse.GetAttrIn, attr *fuse.Attr) {
	if f.writingHandles.count.Load() == 0 || f.isOwnThread(in.Pid) {
		return
	}
	ino := f.inoOf(in.NodeId)
	u, isUncommitted := f.uncommittedSizeOf(in.NodeId, ino)
	n := f.host.View().Node(ino)
	if !isUncommitted || u.isClosing || n == nil {
		return
	}

	isWriter, mustKeepKernelSize := false, u.isMapped
	if in.Flags()&fuse.FUSE_GETATTR_FH != 0 {
		isWriter = f.handles.get(in.Fh()) == openFile(u.writer)
		if isWriter {
			u.writer.noteSeekToEnd()
		}
	} else {
		f.park(&in.InHeader)
		call := process.StatCallOf(in.Pid)
		if call == process.NoStat || (call == process.UnknownCall && u.isMapped) {
			return
		}
		isWriter = call == process.StatOfWriter || (call != process.StatOfReader && u.writer.isHolder(in.Pid))
		// An unknown call may be a permission check, whose reply the kernel must not ignore.
		mustKeepKernelSize = call != process.UnknownCall
	}

	size := uint64(len(n.Value))
	if isWriter {
		size = u.bytes
	}
	if mustKeepKernelSize && size != attr.Size {
		// The kernel passes a reply that an invalidation has overtaken to stat(2), but does not store it.
		_ = f.kernel.InvalInode(in.NodeId, -1, 0) // fails only after unmounting
	} else {
		u.noteKernelSize(size)
	}
	setAttrSize(attr, size)
}

func (h *handle) noteSeekToEnd() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.work.sizeSharing.hasSoughtEnd = true
}

// isMisplacedWrite reports whether a write was aimed at the end of the buffer with lseek(2), but
// got the committed size as its offset because of a reader's request. The caller must hold mu.
func (h *handle) isMisplacedWrite(off uint64, committed []byte) bool {
	size := &h.work.sizeSharing
	isAtRisk := size.hasSoughtEnd && size.isShared
	size.hasSoughtEnd = false
	value, _ := h.work.uncommittedValue()
	return isAtRisk && off == uint64(len(committed)) && off != uint64(len(value))
}

// prepareSizeForReader is called by OPEN, because a reader may go straight to sendfile(2).
func (h *handle) prepareSizeForReader() {
	u, isUncommitted := h.fs.uncommittedSizeOf(h.nodeID(), h.ino)
	if !isUncommitted || u.writer == h {
		return
	}
	if n := h.currentNode(); n != nil && u.bytes < uint64(len(n.Value)) {
		h.fs.staleSizes.Add(h.nodeID(), func() bool { return true })
	}
}
