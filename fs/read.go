package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
)

// partialRead holds the value that a program is reading in several READs, so that all of them
// return parts of the same generation. It is reset when a READ returns EOF, and on each grant.
//
// It is not used in mount views that commit each write immediately, because a program that uses
// such a view may read one part, take a lock, and expect the rest to be current.
type partialRead struct {
	value  []byte
	next   uint64 // offset at which the last READ ended
	length uint64 // number of bytes that it returned, or 0 if value does not have them
}

// finishedValue is a placeholder for a value that has been read to its end, and that its reader
// cannot afford to keep. It lets the next READ return EOF.
var finishedValue = []byte{0}

// Read reads from an open file. For a file in the tree, the result includes any uncommitted writes
// that were made through the same open file.
//
// A READ without a lock owner fills the page cache. It must not wait for invalidations, because
// they may be waiting for that very page.
//
// Virtual files refuse such READs, because the page cache would truncate their contents to the size
// that stat(2) reports. As a result, sendfile(2) fails on virtual files, and programs fall back to
// read(2).
func (f *FS) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	if file, ok := f.handles.get(in.Fh).(*feed.Feed); ok && !isPageRead(in) {
		return f.readFeed(cancel, in, file, buf)
	}
	switch file := f.handles.get(in.Fh).(type) {
	case *handle:
		n, st := file.readAt(cancel, in, buf[:min(len(buf), int(in.Size))])
		if !isPageRead(in) {
			file.settleRead(&in.InHeader, cancel, st)
		}
		return fuse.ReadResultData(buf[:n]), st
	case virtualfile.File:
		if isPageRead(in) {
			return nil, fuse.EINVAL
		}
		defer f.awaitInvalidations(&in.InHeader, cancel)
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
		if errno != syscall.EACCES || !isMapped {
			return errno
		}
		isWholePages := int(in.Size)%syscall.Getpagesize() == 0
		if isWholePages && h.permissions.Includes(permission.Read) {
			return 0 // otherwise touching a mapping under NL would raise SIGBUS
		}
		return errno
	}
	if errno := check(); errno != 0 {
		return 0, fuse.Status(errno)
	}

	if st := h.fs.await(&in.InHeader, cancel, h.fs.hostMounts.pendingOps.DoneOf(h.ino)); st != fuse.OK {
		return 0, st
	}
	if (h.isSync() || h.fs.options.Linearizable) && !h.continuesRead(in) {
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

	// Check again, because the daemon may have been stalled past the end of the lease during the
	// read.
	if errno := check(); errno != 0 {
		return 0, fuse.Status(errno)
	}
	return n, st
}

// continuesRead reports whether a READ is served from the same version as the previous one.
func (h *handle) continuesRead(in *fuse.ReadIn) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.work != nil && h.isWithinLastRead(in)
}

// isWithinLastRead reports whether a READ starts where the previous one stopped, or inside of what
// it returned. Shells and head(1) read a block, and then seek back to the end of its first line. A
// READ that repeats the previous offset is polling for a new value. The caller must hold mu.
func (h *handle) isWithinLastRead(in *fuse.ReadIn) bool {
	last := &h.work.partialRead
	if in.Offset == 0 || in.Offset > last.next || last.value == nil {
		return false
	}
	maySeekBack := !isPageRead(in) && h.flags&openedSync == 0
	return in.Offset == last.next || (maySeekBack && in.Offset > last.next-last.length)
}

// readValue reads from the write buffer if there is one. Otherwise, a READ that continues an
// earlier one reads from the same value as before, and any other READ reads from the latest value.
func (h *handle) readValue(buf []byte, in *fuse.ReadIn) (int, fuse.Status) {
	off := in.Offset
	h.mu.Lock()
	defer h.mu.Unlock()
	if v, ok := h.work.uncommittedValue(); ok {
		return copyFrom(buf, h.fs.rules.shownValue(v, false), off), fuse.OK
	}

	v := h.ensureWork().partialRead.value
	if !h.isWithinLastRead(in) {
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
	// Only the first READ of a value can exceed the memory limit. A page read must not fail,
	// because the program would get SIGBUS.
	end := off + uint64(n)
	errno := h.setPartialRead(partialRead{value: v, next: end, length: uint64(n)})
	if errno != 0 && end == uint64(len(v)) {
		errno = h.setPartialRead(partialRead{value: finishedValue, next: end})
	}
	if errno != 0 && !isPageRead(in) {
		return 0, fuse.Status(errno)
	}
	return n, fuse.OK
}

// setPartialRead saves a partly read value, so that the handle's next READ continues with the same
// version. The memory is charged to the user who opened the handle. If the user cannot afford it,
// setPartialRead saves nothing and returns an error. The caller must hold mu.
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

// resetPartialRead makes the next READ return the latest value, whatever its offset. The caller
// must hold mu.
func (h *handle) resetPartialRead() {
	if h.work != nil {
		_ = h.setPartialRead(partialRead{}) // needs no memory, so cannot fail
	}
}

// copyFrom copies v[off:] to buf and returns the number of bytes copied, which is 0 if off is past
// the end.
func copyFrom(buf, v []byte, off uint64) int {
	if off >= uint64(len(v)) {
		return 0
	}
	return copy(buf, v[off:])
}
