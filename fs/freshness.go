package fs

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
)

// This file keeps a program from finding old data in the kernel's caches after a reply. Most
// replies simply wait for the invalidations (awaitInvalidations).
//
// Other replies also tell a program how far the log has come: EEXIST, ENOTEMPTY, or the end of an
// fsync(2) of a directory. The program must find nothing older in the kernel's cache afterwards.
// But the kernel holds the lock of a directory for these requests, and the invalidations may be
// waiting for that lock. So such a reply does without them:
//
//   - The kernel keeps the absence of a name only for absentTime. The reply waits until that is
//     over.
//   - The reply drops the attributes of all nodes with pending invalidations, which takes no lock.
//     The kernel then sends a GETATTR before it looks into such a directory, and that waits
//     instead.
//
// One gap remains after such a reply. A name that another host has removed can stay visible for a
// moment longer during a reload, in a mount with --squash-all, and for a program whose
// /proc/PID/syscall the daemon may not read.

// kernelTick returns the step in which the kernel counts the time of its caches.
var kernelTick = sync.OnceValue(func() time.Duration {
	var step unix.Timespec
	if unix.ClockGetres(unix.CLOCK_MONOTONIC_COARSE, &step) != nil || step.Nano() <= 0 {
		return 10 * time.Millisecond // the longest one
	}
	return time.Duration(step.Nano())
})

// negativeCacheTime returns for how long the kernel may keep that a name does not exist: whole ticks of
// about 4 ms. A program that asks all the time still gets nearly all answers from the kernel.
func negativeCacheTime() time.Duration {
	return max(1, (4*time.Millisecond+kernelTick()/2)/kernelTick()) * kernelTick()
}

// kernelTime returns the time of the kernel's last tick.
func kernelTime() time.Duration {
	var now unix.Timespec
	// Linux has had this clock since 2.6.32
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC_COARSE, &now)
	return time.Duration(now.Nano())
}

// awaitAbsentNames waits until the invalidations of a mount up to an index are written, or the
// absent names that the kernel had cached at a kernelTime have expired. It returns true in the
// first case.
func (f *FS) awaitAbsentNames(index uint64, since time.Duration) bool {
	for !f.invalidations.IsWritten(index) {
		if kernelTime()-since > negativeCacheTime()+kernelTick()/2 {
			return false
		}
		tick, cancel := context.WithTimeout(context.Background(), kernelTick()/2)
		f.invalidations.Wait(index, tick.Done(), math.MaxInt64)
		cancel()
	}
	return true
}

// expireCaches is awaitInvalidations for a request under the lock of a directory.
func (f *FS) expireCaches(h *fuse.InHeader) {
	f.host.AwaitObservers(func() { f.park(h) })
	index, since := f.host.View().Index(), kernelTime()
	for _, g := range f.hostMounts.all() {
		if g.invalidations.IsWritten(index) {
			continue
		}
		f.park(h)
		if !g.awaitAbsentNames(index, since) {
			g.invalidations.MarkOverdue(index, func(node uint64) {
				_ = g.kernel.InvalInode(node, -1, 0) // fails only after the mount has ended
			})
		}
	}
}

// expireAbsentName is for a LOOKUP that has found a name. The kernel may make EEXIST of that by
// itself, so no other mount may say any longer that the name is absent.
func (f *FS) expireAbsentName(h *fuse.InHeader, name string) {
	for _, g := range f.hostMounts.all() {
		if g == f || !g.absentNames.Has(h.NodeId, name, f.host.Now()) {
			continue
		}
		if !g.invalidations.IsWritten(f.host.View().Index()) {
			f.expireCaches(h)
			return
		}
	}
}

// awaitOverdue lets a GETATTR wait for the invalidations that outdateCaches has left. A system call
// that changes something may hold the lock that these need, so it waits only for a moment.
func (f *FS) awaitOverdue(h *fuse.InHeader) {
	index := f.invalidations.Overdue()
	if index == 0 {
		return
	}
	f.park(h)
	if !f.awaitAbsentNames(index, kernelTime()) && process.IsInLookupOnly(h.Pid) {
		// a suspension waits for this request
		f.invalidations.Wait(index, f.invalidations.Paused(), invalidationTimeout)
	}
}

// refreshAfterRefusal returns the answer to an operation on names. After a refusal that tells of a
// name, this host shows nothing older.
func (f *FS) refreshAfterRefusal(h *fuse.InHeader, st fuse.Status) fuse.Status {
	switch syscall.Errno(st) {
	case syscall.EEXIST, syscall.ENOTEMPTY, syscall.ENOENT, syscall.EISDIR, syscall.ENOTDIR:
		f.expireCaches(h)
	}
	return st
}

// refreshAfterNewName is refreshAfterRefusal for an operation that makes a name.
func (f *FS) refreshAfterNewName(h *fuse.InHeader, parent uint64, name string, st fuse.Status) fuse.Status {
	if errno := syscall.Errno(f.refreshAfterRefusal(h, st)); errno == syscall.EEXIST || errno == syscall.ENOTEMPTY {
		f.noteNameSeen(parent, name)
	}
	return st
}

// FsyncDir waits until this host shows every change that the cluster had made before the call.
// There is nothing to write, because each operation on names is durable before its reply.
func (f *FS) FsyncDir(_ <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	if nodeid.IsControl(in.NodeId) {
		return fuse.OK
	}
	st := f.awaitLatestState(&in.InHeader)
	if st == fuse.OK {
		f.expireCaches(&in.InHeader)
	}
	return st
}

// awaitLatestState waits until this host has applied every entry that a majority had stored before
// the call. It ends within the timeout for operations. A signal does not end it, since programs
// expect no EINTR here.
func (f *FS) awaitLatestState(h *fuse.InHeader) fuse.Status {
	return status(f.host.AwaitLinearizable(f.call(h, nil)), treeCall)
}

// awaitIfLinearizable is awaitLatestState on a mount with Options.Linearizable. .lockfs needs no
// cluster, so that it still tells what is wrong.
//
// The option does not cover memory mappings or stat(2) of the top directory. If a reload turns it
// on, the kernel keeps what it has already cached for up to one lease.
func (f *FS) awaitIfLinearizable(h *fuse.InHeader) fuse.Status {
	if !f.options.Linearizable || nodeid.IsControl(h.NodeId) {
		return fuse.OK
	}
	return f.awaitLatestState(h)
}

// freshDirs has, for some threads, the directory whose GETATTR was their last linearizable read. On
// a mount with Options.Linearizable the kernel keeps no attributes. It asks for those of a
// directory to check the permission, right before each LOOKUP in it. Both requests are of one
// system call, so the LOOKUP needs no linearizable read of its own.
type freshDirs [256]atomic.Uint64

func (s *freshDirs) note(h *fuse.InHeader) { s[h.Pid%uint32(len(s))].Store(freshDirKey(h)) }

// take reports whether note was called for the thread and the directory of a LOOKUP, and undoes it.
func (s *freshDirs) take(h *fuse.InHeader) bool {
	return h.Pid != 0 && s[h.Pid%uint32(len(s))].CompareAndSwap(freshDirKey(h), 0)
}

func freshDirKey(h *fuse.InHeader) uint64 { return uint64(h.Pid)<<40 ^ h.NodeId }

// invalidationTimeout bounds the wait for the kernel to take in notifications. The kernel takes longer only
// if it waits for a program itself. The wait for invalidations then goes on until the names and
// attributes in its cache have expired.
const invalidationTimeout = time.Second

// awaitInvalidations waits until the kernel has been told, at all mounts of the host, of every
// change that this host has applied. After its reply the caller then finds nothing older in the
// kernel's caches. Requests that the kernel sends under a directory's lock must not call it
// (package comment).
func (f *FS) awaitInvalidations(h *fuse.InHeader, cancel <-chan struct{}) {
	f.host.AwaitObservers(func() { f.park(h) })
	index := f.host.View().Index()
	for _, g := range f.hostMounts.all() {
		if !g.invalidations.IsWritten(index) {
			f.park(h)
			g.invalidations.Wait(index, cancel, invalidationTimeout)
		}
	}
}

// awaitKernel calls awaitInvalidations, and then waits until the kernel has the true sizes of the
// files that are open here. A lock is granted only after it. A signal does not end the wait for
// invalidations, since the caller gets the lock all the same.
func (f *FS) awaitKernel(h *fuse.InHeader, cancel <-chan struct{}) {
	f.awaitInvalidations(h, nil)
	f.awaitSizes(h, cancel)
}

// awaitOtherMounts waits until the other mounts of the host have handled the requests that the
// kernel had sent them before. One of these can be the RELEASE of a closed descriptor, whose lock
// on one of the resources is held until then: close(2) does not wait for it. It returns true if it
// waited, so that a busy resource is worth another try.
func (f *FS) awaitOtherMounts(c *lockd.Call, inos ...uint64) (waited bool) {
	for _, g := range f.hostMounts.all() {
		for i := 0; g != f && i < len(inos); i++ {
			c.ParkOnce()
			if g.kernel.CatchUp(g.fileOf(inos[i]), c.Cancel, invalidationTimeout) {
				waited = true
				break
			}
		}
	}
	return waited
}
