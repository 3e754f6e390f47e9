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

// This file ensures that a program finds no stale data in the kernel's caches after it has received
// a reply. Most replies simply wait for pending invalidations (awaitInvalidations).
//
// Some other replies also reveal how far the log has advanced: EEXIST, ENOTEMPTY, or the completion
// of fsync(2) on a directory. The program must not see older state afterwards. But the kernel holds
// a directory lock during these requests, and the invalidations may be waiting for that lock. These
// replies therefore use two other mechanisms:
//
//   - The kernel caches a negative entry only for negativeCacheTime. The reply waits that long.
//   - The reply drops the cached attributes of all nodes with pending invalidations, which needs no
//     lock. The kernel then sends a GETATTR before it searches such a directory, and that request
//     waits instead.
//
// One gap remains after such a reply: a name that another host has removed can stay visible a
// little longer during a reload, on a mount with --squash-all, and for a program whose
// /proc/PID/syscall the daemon cannot read.

// kernelTick returns the length of a jiffy, the granularity of the kernel's cache timeouts.
var kernelTick = sync.OnceValue(func() time.Duration {
	var step unix.Timespec
	if unix.ClockGetres(unix.CLOCK_MONOTONIC_COARSE, &step) != nil || step.Nano() <= 0 {
		return 10 * time.Millisecond // the longest possible tick (HZ=100)
	}
	return time.Duration(step.Nano())
})

// negativeCacheTime returns how long the kernel may cache the absence of a name: about 4 ms,
// rounded to whole ticks. A program that polls for the name in a tight loop is still served almost
// entirely from the kernel's cache.
func negativeCacheTime() time.Duration {
	return max(1, (4*time.Millisecond+kernelTick()/2)/kernelTick()) * kernelTick()
}

// kernelTime returns the time of the kernel's last tick.
func kernelTime() time.Duration {
	var now unix.Timespec
	// This cannot fail: Linux has had the clock since 2.6.32.
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC_COARSE, &now)
	return time.Duration(now.Nano())
}

// awaitAbsentNames waits until the kernel can no longer report a newly created name as absent. That
// happens in one of two ways. Either the mount's invalidations up to the given log index are
// written to the kernel, and it returns true. Or the cached negative entries expire first, and it
// returns false. It considers only entries that were cached at or before the given kernelTime.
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

// expireCaches is used instead of awaitInvalidations if the kernel holds a directory lock during
// the request. It waits only until cached negative entries have expired. A later GETATTR waits for
// the remaining invalidations (see awaitOverdue).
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
				_ = g.kernel.InvalInode(node, -1, 0) // fails only after unmounting
			})
		}
	}
}

// expireAbsentName is called when a LOOKUP has found a name. It ensures that no other mount of the
// host still caches the name as absent, because the kernel may turn the LOOKUP's result into EEXIST
// without another request.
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

// awaitOverdue makes a GETATTR wait for the invalidations that expireCaches could not wait for. The
// wait is only brief if the caller's system call modifies the tree, because such a call may hold
// the directory lock that those invalidations need.
func (f *FS) awaitOverdue(h *fuse.InHeader) {
	index := f.invalidations.Overdue()
	if index == 0 {
		return
	}
	f.park(h)
	if !f.awaitAbsentNames(index, kernelTime()) && process.IsInLookupOnly(h.Pid) {
		// A reload waits for this request, so stop waiting if the queue is paused.
		f.invalidations.Wait(index, f.invalidations.Paused(), invalidationTimeout)
	}
}

// refreshAfterRefusal returns the given status of a name operation unchanged. If the status is an
// error that reveals whether a name exists, it first ensures that the kernel's caches show no older
// state.
func (f *FS) refreshAfterRefusal(h *fuse.InHeader, st fuse.Status) fuse.Status {
	switch syscall.Errno(st) {
	case syscall.EEXIST, syscall.ENOTEMPTY, syscall.ENOENT, syscall.EISDIR, syscall.ENOTDIR:
		f.expireCaches(h)
	}
	return st
}

// refreshAfterNewName is like refreshAfterRefusal, for an operation that creates a name. If the
// name already exists, it also tells the inotify emitter that a program has seen it.
func (f *FS) refreshAfterNewName(h *fuse.InHeader, parent uint64, name string, st fuse.Status) fuse.Status {
	if errno := syscall.Errno(f.refreshAfterRefusal(h, st)); errno == syscall.EEXIST || errno == syscall.ENOTEMPTY {
		f.noteNameSeen(parent, name)
	}
	return st
}

// FsyncDir waits until this host shows every change that the cluster had committed before the call.
// There is nothing to write, because name operations are durable before they return.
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

// awaitLatestState waits until this host has applied every entry that was committed before the
// call, for at most the operation timeout. Signals do not interrupt it, because programs do not
// expect EINTR here.
func (f *FS) awaitLatestState(h *fuse.InHeader) fuse.Status {
	return status(f.host.AwaitLinearizable(f.call(h, nil)), treeCall)
}

// awaitIfLinearizable calls awaitLatestState if the mount has Options.Linearizable. .lockfs is
// exempt, so that it can still be used for diagnosis when the cluster is unreachable.
//
// The option does not cover memory mappings or stat(2) of the root directory. If a reload turns it
// on, the kernel keeps what it has already cached for up to one lease.
func (f *FS) awaitIfLinearizable(h *fuse.InHeader) fuse.Status {
	if !f.options.Linearizable || nodeid.IsControl(h.NodeId) {
		return fuse.OK
	}
	return f.awaitLatestState(h)
}

// freshDirs saves a redundant linearizable read during path walks. On a mount with
// Options.Linearizable, the kernel caches no attributes, so it sends a GETATTR to check a
// directory's permissions right before each LOOKUP in it. Both requests belong to one system call,
// so the LOOKUP can rely on the GETATTR's read. Each slot, chosen by thread ID, records the thread
// and directory of the latest GETATTR.
type freshDirs [256]atomic.Uint64

func (s *freshDirs) note(h *fuse.InHeader) { s[h.Pid%uint32(len(s))].Store(freshDirKey(h)) }

// take reports whether this LOOKUP follows a recorded GETATTR from the same thread for the same
// directory. It clears the record.
func (s *freshDirs) take(h *fuse.InHeader) bool {
	return h.Pid != 0 && s[h.Pid%uint32(len(s))].CompareAndSwap(freshDirKey(h), 0)
}

func freshDirKey(h *fuse.InHeader) uint64 { return uint64(h.Pid)<<40 ^ h.NodeId }

// invalidationTimeout limits how long a request waits for the kernel to accept notifications. The
// kernel takes longer only if it is itself waiting for a program. After the timeout, a request that
// needs the caches invalidated waits for the cached names and attributes to expire instead.
const invalidationTimeout = time.Second

// awaitInvalidations waits until the kernel has been notified, on all mounts of the host, of every
// change that this host has applied. The program then finds no older state in the kernel's caches
// after the reply. It must not be called for requests during which the kernel holds a directory
// lock; see the package comment.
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

// awaitKernel waits for pending invalidations, and then until the kernel has the correct sizes of
// all open files. Every reply that grants a lock must call it first. A signal does not interrupt
// the wait for invalidations, because the program gets the lock regardless.
func (f *FS) awaitKernel(h *fuse.InHeader, cancel <-chan struct{}) {
	f.awaitInvalidations(h, nil)
	f.awaitSizes(h, cancel)
}

// awaitOtherMounts waits until the host's other mounts have handled the requests that the kernel
// has already sent them. Because close(2) does not wait for RELEASE, one of those requests may be a
// RELEASE that frees a lock on one of the given files. It returns true if it waited, in which case
// an operation that found the file busy is worth retrying.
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
