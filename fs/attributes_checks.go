package fs

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/byterange"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
)

// checkAttributeQuery fails a GETATTR without a lease if the caller has asked for a file's size or
// times, by its path. Only statx(2) says what it asks for. Every other GETATTR must succeed:
//
//   - The kernel sends one to check permissions before an open, and programs call fstat(2) before
//     they lock or read. Those requests are to wait for the cluster.
//   - stat(2) is also how a shell tests whether a file exists, and a shell takes any error for "no".
//     `[ -e FLAG ] || deploy` would deploy, and `[ -f FILE ] && . FILE` would skip the settings.
//   - Directories are on the path of every call, and packages probe the daemon through aliases.
func (at *attributes) checkAttributeQuery(h *fuse.InHeader) fuse.Status {
	err := at.host.CheckView()
	if err == nil || at.isOwnThread(h.Pid) {
		return fuse.OK
	}
	isFile := !nodeid.IsControl(h.NodeId) && !nodeid.IsAlias(h.NodeId) && !at.isDir(nodeid.Resource(h.NodeId))
	if !isFile {
		return fuse.OK
	}
	at.park(h)
	if !process.IsAskingForSizeOrTimes(h.Pid) {
		return fuse.OK
	}
	return status(err, treeCall)
}

// Some programs verify their lock without using the locked descriptor: ActiveMQ compares the file's
// mtime, and a child of CTDB's helper locks another byte. checkStat and runUnlessRangesLost make
// such checks fail once the lock is lost. Other processes that use the same file get no error and
// keep waiting.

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
