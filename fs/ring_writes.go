package fs

import (
	"slices"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd/process"
)

// On recent kernels, a write through io_uring(7) does not advance the position of a file with
// FOPEN_DIRECT_IO. The next write at the position then overwrites it. A WRITE does not say whether its
// offset was explicit, so the daemon cannot move it to the right place. It refuses the write instead.

// writeRun is the range that a handle's latest consecutive writes have covered.
type writeRun struct {
	start, end uint64
	thread     uint32 // of the last write
}

// add records a write. If that starts within the run, it returns the thread of the previous write.
func (r *writeRun) add(in *fuse.WriteIn, length int) (previous uint32, overwrites bool) {
	previous = r.thread
	overwrites = r.start <= in.Offset && in.Offset < r.end
	if in.Offset != r.end {
		r.start = in.Offset
	}
	r.end = in.Offset + uint64(length)
	r.thread = in.Pid
	return previous, overwrites
}

// checkRingWrite returns an error if a write goes to the file's position, and io_uring has just written
// there or is doing so again.
func (vw *valueWriter) checkRingWrite(h *handle, in *fuse.WriteIn, length int) syscall.Errno {
	if in.Flags&syscall.O_APPEND != 0 {
		return 0
	}
	h.mu.Lock()
	previous, overwrites := h.ensureWork().lastWrites.add(in, length)
	h.mu.Unlock()
	if !overwrites {
		return 0
	}

	vw.park(&in.InHeader)
	if !process.IsRingWorker(in.Pid) && !process.IsRingWorker(previous) {
		return 0
	}
	positions := process.PositionsIn(in.Pid, h.lock.File)
	if len(positions) > 0 && !slices.Contains(positions, in.Offset) {
		return 0
	}
	return syscall.EINVAL
}

// endWriteRun is called for ftruncate(2). A program that has emptied its file may well write the same
// range again. Other sizes do not count, because the kernel sends one after a refused write.
func (vw *valueWriter) endWriteRun(h *handle, in *fuse.SetAttrIn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work != nil && in.Size == 0 {
		h.work.lastWrites = writeRun{}
	}
}
