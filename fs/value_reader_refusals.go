package fs

import (
	"slices"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd/process"
)

// Since Linux 6.5, sendfile(2), splice(2) and copy_file_range(2) go through the page cache despite
// direct I/O, and copy as many bytes as the kernel's size says. Next to a writer, that size can belong
// to another value, so the copy is cut short or padded with NULs.
//
// These calls therefore fail with EINVAL for a reader without a lock. Programs use them as a faster
// read(2), and fall back to that. Web servers have no fallback, so their calls are served.

// isUnsafeSplice reports whether a READ must fail with EINVAL. Only /proc can tell it from the READ
// of a mapping, whose program would get SIGBUS.
func (vr *valueReader) isUnsafeSplice(h *handle, cancel <-chan struct{}, in *fuse.ReadIn) bool {
	if !isPageRead(in) || !vr.readsWithoutLock(h) {
		return false
	}
	c := vr.call(&in.InHeader, cancel)
	c.ParkOnce()
	return process.SpliceCallOf(c.PID) == process.SpliceToCopy && !vr.finder.isLockedByCaller(c, h)
}

// readsWithoutLock reports whether the value can be replaced while the handle reads it.
func (vr *valueReader) readsWithoutLock(h *handle) bool {
	return vr.rules.truncate == truncateInBuffer && !h.lock.Mode().Reads()
}

// On recent kernels, a read through io_uring(7) does not advance the position of a file with
// FOPEN_DIRECT_IO, just like a write (see checkRingWrite). A program that reads to the end would
// get the same bytes forever, so the daemon refuses to repeat them.

// readRun is the range that a handle's latest consecutive reads have returned.
type readRun struct {
	start, end uint64
	// plainThread is known not to use a ring. It spares a program that polls a value the look into /proc.
	plainThread uint32
}

func (r *readRun) add(offset uint64, length int) {
	if offset != r.end {
		r.start = offset
	}
	r.end = offset + uint64(length)
}

func (r *readRun) startsAt(offset uint64) bool { return offset == r.start && r.start < r.end }

// isRepeatedRingRead reports whether io_uring reads at the file's position, and has just done so.
func (vr *valueReader) isRepeatedRingRead(h *handle, in *fuse.ReadIn) bool {
	h.mu.Lock()
	run := h.ensureWork().lastReads
	h.mu.Unlock()
	if isPageRead(in) || !run.startsAt(in.Offset) || in.Pid == run.plainThread {
		return false
	}

	vr.park(&in.InHeader)
	if process.ReadCallOf(in.Pid) == process.ReadThroughRing {
		positions := process.PositionsIn(in.Pid, h.lock.File)
		return len(positions) == 0 || slices.Contains(positions, in.Offset)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.work.lastReads.plainThread = in.Pid
	return false
}

// noteRead is called after a successful READ.
func (vr *valueReader) noteRead(h *handle, in *fuse.ReadIn, length int) {
	if isPageRead(in) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ensureWork().lastReads.add(in.Offset, length)
}
