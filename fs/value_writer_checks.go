package fs

import (
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// dropSetIDBits clears a file's set-user-ID and set-group-ID bits before a non-root user changes
// its value, as other file systems do. The set-group-ID bit is kept if the caller is in the file's
// group and the file is not group-executable.
//
// The kernel clears these bits only for some truncations, and leaves direct I/O writes to the
// daemon. It also knows nothing about aliases, ioctls, or the user mapping of the squash-root and
// squash-all mount options.
func (vw *valueWriter) dropSetIDBits(c *lockd.Call, ino uint64) syscall.Errno {
	n := vw.host.View().Node(ino)
	if c.UID == 0 || n == nil || n.Dir || n.Perm&(syscall.S_ISUID|syscall.S_ISGID) == 0 {
		return 0
	}

	perm := n.Perm &^ syscall.S_ISUID
	if perm&syscall.S_IXGRP != 0 || !vw.permissions.VisibilityOf(c).User.IsInGroup(n.GID) {
		perm &^= syscall.S_ISGID
	}
	if perm == n.Perm {
		return 0
	}

	if errno := vw.checkWriteMayWait(c.UID); errno != 0 {
		return errno
	}
	command := &statepb.Command{Op: &statepb.Command_SetAttr{SetAttr: &statepb.SetAttr{Ino: ino, Perm: &perm}}}
	err := vw.unlinked.retryWithRetention(c, ino, func() error {
		_, err := vw.host.Execute(c, command)
		return err
	})
	vw.dropCachedAttr(ino)
	return errno(err, treeCall)
}

// checkEphemeralOutput refuses a write that would otherwise be lost in silence. A redirection
// publishes its value at the close that also releases its lock. In a directory with ephemeral=1, that
// deletes the file, unless another lock keeps it. The write must fail, because shells ignore the
// result of a close. That also refuses the rare writer that would have called fsync(2).
func (vw *valueWriter) checkEphemeralOutput(h *handle) syscall.Errno {
	v := vw.host.View()
	n := v.Node(h.ino)
	if n == nil || n.Dir || n.Member != nil || n.IsInMaintenance() {
		return 0
	}
	if dir := v.Node(n.Parent); dir == nil || !dir.Ephemeral {
		return 0
	}

	h.mu.Lock()
	releasesAtCommit := vw.isRedirection(h) && !vw.isBorrower(h)
	h.mu.Unlock()
	if !releasesAtCommit || vw.ephemeral.hasSecondLock(v, h.ino) {
		return 0
	}
	return syscall.EMEDIUMTYPE
}

// Shells ignore the result of close(2), so `echo x >FILE` cannot report a failed commit. And a lease
// outlasts a lost quorum by seconds. A write to a write-only descriptor therefore first proves that
// the cluster can commit, and so does an open that is about to empty a value, because `: >FILE` writes
// nothing. Only a failure between that proof and the close goes unreported, and it marks the value.

// A proof also covers the writes that follow it closely, so a burst of them needs only one. It lasts
// as long as it took, within these limits, so that a distant host does not spend its time on proofs.
const (
	minProofLife = 10 * time.Millisecond
	maxProofLife = 100 * time.Millisecond
)

// needsQuorumProof reports whether writes with the given open(2) flags need a proof. The packages
// check the result of their commits, and ask for writesReplace or open for reading and writing.
func (vw *valueWriter) needsQuorumProof(h *handle, flags uint32) bool {
	isWriteOnly := flags&syscall.O_ACCMODE == syscall.O_WRONLY
	return isWriteOnly && vw.rules.truncate == truncateInBuffer && !h.hasFlag(writesReplace)
}

// proveQuorumForTruncation must precede the O_TRUNC of an open that has its lock.
func (vw *valueWriter) proveQuorumForTruncation(c *lockd.Call, h *handle, flags uint32) syscall.Errno {
	n := h.currentNode()
	if n == nil || len(n.Value) == 0 || flags&syscall.O_NONBLOCK != 0 || !vw.needsQuorumProof(h, flags) {
		return 0
	}
	return vw.proveQuorum(c, h)
}

// proveQuorumForWrite must precede a buffered write.
func (vw *valueWriter) proveQuorumForWrite(h *handle, cancel <-chan struct{}, in *fuse.WriteIn) syscall.Errno {
	if !vw.needsQuorumProof(h, in.Flags) {
		return 0
	}
	return vw.proveQuorum(vw.call(&in.InHeader, cancel), h)
}

// proveQuorum waits for a proof, unless a recent one still holds.
func (vw *valueWriter) proveQuorum(c *lockd.Call, h *handle) syscall.Errno {
	host := vw.host
	began := host.Now()
	h.mu.Lock()
	lock, _ := vw.writeLock(h)
	isNeeded := h.hasWriteLock() && began >= h.ensureWork().quorumProvenUntil
	h.mu.Unlock()
	if !isNeeded {
		return 0
	}

	if errno := vw.checkWriteMayWait(c.UID); errno != 0 {
		return errno
	}
	if host.ProveQuorum(c, lock) != nil {
		return syscall.EIO
	}

	now := host.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.work.quorumProvenUntil = now + min(max(now-began, minProofLife), maxProofLife)
	return 0
}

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
