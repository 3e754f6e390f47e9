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
func (h *handle) needsQuorumProof(flags uint32) bool {
	isWriteOnly := flags&syscall.O_ACCMODE == syscall.O_WRONLY
	return isWriteOnly && h.fs.rules.truncate == truncateInBuffer && !h.hasFlag(writesReplace)
}

// proveQuorumForTruncation must precede the O_TRUNC of an open that has its lock.
func (h *handle) proveQuorumForTruncation(c *lockd.Call, flags uint32) syscall.Errno {
	n := h.currentNode()
	if n == nil || len(n.Value) == 0 || flags&syscall.O_NONBLOCK != 0 || !h.needsQuorumProof(flags) {
		return 0
	}
	return h.proveQuorum(c)
}

// proveQuorumForWrite must precede a buffered write.
func (h *handle) proveQuorumForWrite(cancel <-chan struct{}, in *fuse.WriteIn) syscall.Errno {
	if !h.needsQuorumProof(in.Flags) {
		return 0
	}
	return h.proveQuorum(h.fs.call(&in.InHeader, cancel))
}

// proveQuorum waits for a proof, unless a recent one still holds.
func (h *handle) proveQuorum(c *lockd.Call) syscall.Errno {
	host := h.fs.host
	began := host.Now()
	h.mu.Lock()
	lock, _ := h.writeLock()
	isNeeded := h.hasWriteLock() && began >= h.ensureWork().quorumProvenUntil
	h.mu.Unlock()
	if !isNeeded {
		return 0
	}

	if errno := h.fs.checkWriteMayWait(c.UID); errno != 0 {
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
