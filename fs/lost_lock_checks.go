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
// unchanged, and stale attributes would pass that check. Once the host has a lease again, the
// attributes are current, so such a program sees the next holder's changes and needs no error.
func (f *FS) checkStat(in *fuse.InHeader) fuse.Status {
	if f.host.CheckLease() == nil {
		return fuse.OK
	}
	ino := f.inoOf(in.NodeId)
	// Directories are exempt, because every path walk through them needs their attributes.
	isOnPaths := in.NodeId == ino && f.isDir(ino)
	if isOnPaths || !f.openNodes.IsOpen(ino) {
		return fuse.OK
	}

	f.park(in)
	if _, isOpening := process.OpenFlags(in.Pid); isOpening { // the kernel's permission check for open(2)
		return fuse.OK
	}
	if pid := process.Tgid(in.Pid); pid != 0 && f.hasLostLock(ino, pid) {
		return status(lockd.ErrLost, treeCall)
	}
	return fuse.OK
}

// hasLostLock reports whether a process has lost a lock on a file: either its byte-range locks, or
// the lock of a descriptor that it opened itself. Inherited locks do not count. If they did,
// checkStat would make fstat(2) fail in every heir, and that crashes cat(1) from coreutils 9.1.
func (f *FS) hasLostLock(ino uint64, pid uint32) bool {
	for _, h := range f.handles.ofResource(ino) {
		if f.host.CheckLock(&h.lock) != nil && f.host.ProcessOf(&h.lock, h.lock.Opener) == pid {
			return true
		}
	}
	return f.rangeOwners.HasLost(f.host.CheckSession, byterange.Process{Ino: ino, PID: pid})
}

// hasLostRanges reports whether a process or its parent has lost byte-range locks on a file.
func (f *FS) hasLostRanges(p byterange.Process) bool {
	return f.rangeOwners.HasLost(f.host.CheckSession) &&
		f.rangeOwners.HasLost(f.host.CheckSession, p, byterange.Process{Ino: p.Ino, PID: process.Parent(p.PID)})
}

// runUnlessRangesLost runs a callback that requests a byte-range lock. It returns lockd.ErrLost if
// the process or its parent has lost byte-range locks on the file, either before the request or
// while the request waits. The parent counts because some programs, such as CTDB's helper, verify
// their lock by having a child lock another byte.
func (f *FS) runUnlessRangesLost(unique uint64, p byterange.Process, request func() error) error {
	f.rangeRequests.Add(unique, p)
	err := lockd.ErrLost
	if !f.hasLostRanges(p) {
		err = request()
	}
	if isEnded := !f.rangeRequests.Remove(unique); isEnded && err != nil {
		return lockd.ErrLost
	}
	return err
}

// cancelLostRangeRequests interrupts the waiting requests of processes whose byte-range locks were
// lost with the session. Some programs verify their lock periodically by locking another byte. Such
// a request has often started before the loss, and would otherwise block for as long as the host is
// partitioned.
func (f *FS) cancelLostRangeRequests() {
	for unique, p := range f.rangeRequests.All() {
		if f.hasLostRanges(p) && f.rangeRequests.Remove(unique) {
			f.kernel.Interrupt(unique)
		}
	}
}
