package fs

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/byterange"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
)

// This file fails the checks that programs make of a lock which they have lost. They do not use the
// locked descriptor for that: ActiveMQ compares the time of the file, and a child of CTDB's helper
// locks another byte. Other processes on the same file get no error, and go on waiting.

// checkStat returns EIO for the GETATTR of a process that has lost a lock of the file, while the
// host has no lease. With a lease the attributes are true, and show what the next holder did.
func (f *FS) checkStat(in *fuse.InHeader) fuse.Status {
	if f.host.CheckLease() == nil {
		return fuse.OK
	}
	ino := f.inoOf(in.NodeId)
	// every path below a directory needs its attributes
	isOnPaths := in.NodeId == ino && f.isDir(ino)
	if isOnPaths || !f.openNodes.IsOpen(ino) {
		return fuse.OK
	}
	f.park(in)
	if _, isOpening := process.OpenFlags(in.Pid); isOpening { // the kernel checks the permissions
		return fuse.OK
	}
	if pid := process.Tgid(in.Pid); pid != 0 && f.hasLostLock(ino, pid) {
		return status(lockd.ErrLost, treeCall)
	}
	return fuse.OK
}

// hasLostLock reports whether a process has lost byte ranges of a file, or the lock of a descriptor
// that it has opened. Inherited locks do not count: cat(1) of coreutils 9.1 crashes if fstat(2)
// fails.
func (f *FS) hasLostLock(ino uint64, pid uint32) bool {
	for _, h := range f.handles.ofResource(ino) {
		if f.host.CheckLock(&h.lock) != nil && f.host.ProcessOf(&h.lock, h.lock.Opener) == pid {
			return true
		}
	}
	return f.rangeOwners.HasLost(f.host.CheckSession, byterange.Process{Ino: ino, PID: pid})
}

// hasLostRanges reports whether a process or its parent has lost byte ranges of a file.
func (f *FS) hasLostRanges(p byterange.Process) bool {
	return f.rangeOwners.HasLost(f.host.CheckSession) &&
		f.rangeOwners.HasLost(f.host.CheckSession, p, byterange.Process{Ino: p.Ino, PID: process.Parent(p.PID)})
}

// runUnlessRangesLost runs a request for a byte range. It returns ErrLost if the process or its parent
// has lost byte ranges of the file, before the request or while it waits.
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

// cancelLostRangeRequests interrupts the requests of processes that have lost their byte ranges with
// the session. A periodic check has often begun before the loss, and would wait for as long as the
// host is cut off.
func (f *FS) cancelLostRangeRequests() {
	for unique, p := range f.rangeRequests.All() {
		if f.hasLostRanges(p) && f.rangeRequests.Remove(unique) {
			f.kernel.Interrupt(unique)
		}
	}
}
