package fs

import (
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
)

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
