package fs

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/byterange"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
)

// Some programs verify their lock without using the locked descriptor: ActiveMQ compares the file's
// mtime, and a child of CTDB's helper locks another byte. This file makes such checks fail once the
// lock is lost. Other processes that use the same file get no error and keep waiting.

// checkStat makes a GETATTR fail with EIO if the calling process has lost a lock on the file and
// the host has no lease. Some programs verify their lock by checking that the file's mtime is
// unchanged. Without a lease, the mtime may be stale and would mislead them. With a lease, the
// mtime is current, so they can detect the loss themselves.
func (at *attributes) checkStat(in *fuse.InHeader) fuse.Status {
	if at.host.CheckLease() == nil {
		return fuse.OK
	}
	ino := at.inoOf(in.NodeId)
	// Directories are exempt, because every path walk through them needs their attributes.
	isOnPaths := in.NodeId == ino && at.isDir(ino)
	if isOnPaths || !at.openNodes.IsOpen(ino) {
		return fuse.OK
	}

	at.park(in)
	if _, isOpening := process.OpenFlags(in.Pid); isOpening { // the kernel's permission check for open(2)
		return fuse.OK
	}
	if pid := process.Tgid(in.Pid); pid != 0 && at.hasLostLock(ino, pid) {
		return status(lockd.ErrLost, treeCall)
	}
	return fuse.OK
}

// hasLostLock reports whether a process has lost a lock on a file: either its byte-range locks, or
// the lock of a descriptor that it opened itself. Inherited locks are excluded so that fstat(2)
// keeps working in heirs (see checkStat). cat(1) from coreutils 9.1 crashes if fstat(2) fails.
func (at *attributes) hasLostLock(ino uint64, pid uint32) bool {
	for _, h := range at.handles.ofResource(ino) {
		if at.host.CheckLock(&h.lock) != nil && at.host.ProcessOf(&h.lock, h.lock.Opener) == pid {
			return true
		}
	}
	return at.rangeOwners.HasLost(at.host.CheckSession, byterange.Process{Ino: ino, PID: pid})
}

// hasLostRanges reports whether any byte-range locks that a process or its parent held on a file
// have been lost.
func (ro *rangeOwners) hasLostRanges(p byterange.Process) bool {
	return ro.HasLost(ro.host.CheckSession) &&
		ro.HasLost(ro.host.CheckSession, p, byterange.Process{Ino: p.Ino, PID: process.Parent(p.PID)})
}

// runUnlessRangesLost runs a callback that requests a byte-range lock for the process p. It returns
// lockd.ErrLost if p or its parent has lost its byte-range locks on the file. A loss during the
// wait counts too.
//
// The parent is included because some programs, such as CTDB's helper, verify their lock by having
// a child lock another byte. They notice the loss only if the child's request fails.
func (rl *rangeLocks) runUnlessRangesLost(unique uint64, p byterange.Process, request func() error) error {
	rl.requests.Add(unique, p)
	err := lockd.ErrLost
	if !rl.rangeOwners.hasLostRanges(p) {
		err = request()
	}
	if isEnded := !rl.requests.Remove(unique); isEnded && err != nil {
		return lockd.ErrLost
	}
	return err
}

// cancelLostRangeRequests interrupts the waiting requests of processes whose byte-range locks were
// lost with the session. Some programs verify their lock by periodically locking another byte.
// During a partition, that request waits for the log, so it must be interrupted for the program to
// notice the loss.
func (rl *rangeLocks) cancelLostRangeRequests() {
	for unique, p := range rl.requests.All() {
		if rl.rangeOwners.hasLostRanges(p) && rl.requests.Remove(unique) {
			rl.kernel.Interrupt(unique)
		}
	}
}
