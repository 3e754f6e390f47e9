package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
)

// partialRead is the value that a program is reading in several READs, so that all of them return
// parts of one generation. It ends with the value and with each new lock. A mount view that commits
// at once has none: there a program reads a part, takes its own lock, and reads on.
type partialRead struct {
	value []byte
	next  uint64 // offset of the end of the last READ
}

// finishedValue takes the place of a value that was read to its end, which need not stay in memory.
var finishedValue = []byte{0}

// Read reads from an open file. For a handle it returns the value with the handle's own writes.
//
// Only a READ for read(2) names a lock owner. One for a mapping must not wait for the
// invalidations, because these may be waiting for the very page. Virtual files refuse it, and with
// it sendfile(2), because the kernel would stop at the size that stat(2) shows. Programs then go on
// with read(2).
func (f *FS) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	if !isPageRead(in) {
		defer f.awaitInvalidations(&in.InHeader, cancel)
	}
	switch file := f.handles.get(in.Fh).(type) {
	case *handle:
		n, st := file.readAt(cancel, in, buf[:min(len(buf), int(in.Size))])
		return fuse.ReadResultData(buf[:n]), st
	case virtualfile.File:
		if isPageRead(in) {
			return nil, fuse.EINVAL
		}
		n, errno := file.Read(f.call(&in.InHeader, cancel), in.Offset, buf[:min(len(buf), int(in.Size))])
		return fuse.ReadResultData(buf[:n]), fuse.Status(errno)
	}
	return nil, fuse.EBADF
}

func (h *handle) readAt(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (int, fuse.Status) {
	var owner uint64
	if !isPageRead(in) {
		owner = in.LockOwner
	}
	isMapped := isPageRead(in) && h.fs.mayBeMapped(h.ino)
	check := func() syscall.Errno {
		errno := h.checkRead(owner)
		if errno == syscall.EACCES && isMapped && int(in.Size)%syscall.Getpagesize() == 0 && h.permissions.Includes(permission.Read) {
			return 0 // under NL, a program that touches its mapping would get SIGBUS
		}
		return errno
	}
	if errno := check(); errno != 0 {
		return 0, fuse.Status(errno)
	}
	if st := h.fs.await(&in.InHeader, cancel, h.fs.hostMounts.pendingOps.DoneOf(h.ino)); st != fuse.OK {
		return 0, st
	}
	if (h.isSync() || h.fs.options.Linearizable) && !h.continuesRead(in.Offset) {
		if err := h.fs.host.AwaitLinearizable(h.fs.call(&in.InHeader, cancel)); err != nil {
			return 0, status(err, treeCall)
		}
	}
	read := h.readValue
	if isMapped {
		read = h.readPages
	}
	n, st := read(buf, in)
	if st == fuse.Status(syscall.ESTALE) {
		if removed := h.fs.removedNode(&in.InHeader, h.ino); removed != nil {
			n, st = copyFrom(buf, h.fs.rules.shownValue(removed.Value, removed.Invalid), in.Offset), fuse.OK
		}
	}
	// the daemon may have been stopped during the read, until after the end of the lease
	if errno := check(); errno != 0 {
		return 0, fuse.Status(errno)
	}
	return n, st
}

// continuesRead reports whether a READ gets the next part, or the end, of a value that the READ
// before has chosen.
func (h *handle) continuesRead(offset uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return offset != 0 && h.work != nil && h.work.partialRead.value != nil && h.work.partialRead.next == offset
}

// readValue reads from the draft, else from the value of the read in progress, else from the newest
// value.
func (h *handle) readValue(buf []byte, in *fuse.ReadIn) (int, fuse.Status) {
	off := in.Offset
	h.mu.Lock()
	defer h.mu.Unlock()
	if v, ok := h.work.uncommittedValue(); ok {
		return copyFrom(buf, h.fs.rules.shownValue(v, false), off), fuse.OK
	}
	reading := h.ensureWork().partialRead
	v := reading.value
	if off == 0 || off != reading.next || off >= uint64(len(v)) {
		// the end of the value of the read in progress
		if off != 0 && off == reading.next && v != nil {
			h.resetPartialRead()
			return 0, fuse.OK
		}
		n := h.currentNode()
		if n == nil {
			return 0, fuse.Status(syscall.ESTALE)
		}
		v = h.fs.rules.shownValue(n.Value, n.Invalid)
	}
	n := copyFrom(buf, v, off)
	if n == 0 || h.fs.rules.isWriteThrough {
		h.resetPartialRead()
		return n, fuse.OK
	}
	next := partialRead{value: v, next: off + uint64(n)}
	if next.next == uint64(len(v)) {
		next.value = finishedValue
	}
	// only the first part can be refused; a mapping would get SIGBUS
	if errno := h.setPartialRead(next); errno != 0 && !isPageRead(in) {
		return 0, fuse.Status(errno)
	}
	return n, fuse.OK
}

// setPartialRead keeps a value for the next READ. If the user gets no memory for it, the handle
// keeps none. The caller holds mu.
func (h *handle) setPartialRead(r partialRead) syscall.Errno {
	w, kept := h.ensureWork(), r.value
	if len(kept) <= len(finishedValue) {
		kept = nil
	}
	err := h.fs.host.Memory().Share(&w.readMemory, h.lock.OpenerUID, kept)
	w.partialRead = r
	if err != nil {
		w.partialRead = partialRead{}
	}
	return errno(err, treeCall)
}

// resetPartialRead makes the next READ return the newest value, whatever its offset. The caller holds
// mu.
func (h *handle) resetPartialRead() {
	if h.work != nil {
		_ = h.setPartialRead(partialRead{}) // it needs no memory
	}
}

// copyFrom copies the part of v from off on.
func copyFrom(buf, v []byte, off uint64) int {
	if off >= uint64(len(v)) {
		return 0
	}
	return copy(buf, v[off:])
}
