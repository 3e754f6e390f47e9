package fs

import (
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
)

// This file parks requests. A handler that is about to wait first parks its request, so that the loop's next reader takes over and other
// requests go on. The functions here park the request and then wait. The wait for a lock itself is in lockd/lock_wait.go.

// call returns the lockd.Call of a request.
func (f *FS) call(h *fuse.InHeader, cancel <-chan struct{}) *lockd.Call {
	c := &lockd.Call{PID: h.Pid, UID: h.Uid, GID: h.Gid, Cancel: cancel}
	if !nodeid.IsAlias(h.NodeId) { // for an alias the kernel raises inotify events of the alias's inode only
		c.Origin = f
	}
	if f.loop != nil {
		unique := h.Unique
		c.Park = func() { f.loop.Park(unique) }
		c.Idle = func(idle bool) { f.loop.SetIdle(unique, idle) }
	}
	return c
}

// park lets the loop's next reader take over. The handler of the request is about to wait.
func (f *FS) park(h *fuse.InHeader) {
	if f.loop != nil {
		f.loop.Park(h.Unique)
	}
}

// await waits until done is closed; nil counts as closed. It returns EINTR if the request is interrupted.
func (f *FS) await(h *fuse.InHeader, cancel <-chan struct{}, done <-chan struct{}) fuse.Status {
	if done == nil {
		return fuse.OK
	}
	select {
	case <-done:
		return fuse.OK
	default:
	}
	f.park(h)
	select {
	case <-done:
		return fuse.OK
	case <-cancel:
		return fuse.EINTR
	}
}

// settleTime bounds the wait for the kernel to take in notifications. The kernel takes longer only if it waits for a program itself.
// The wait for invalidations then goes on until the names and attributes in its cache have expired.
const settleTime = time.Second

// awaitInvalidations waits until the kernel has been told, at all mounts of the host, of every change that this host has applied. After its
// reply the caller then finds nothing older in the kernel's caches. Requests that the kernel sends under a directory's lock must not call
// it (package comment).
func (f *FS) awaitInvalidations(h *fuse.InHeader, cancel <-chan struct{}) {
	if f.invalidations == nil {
		return
	}
	f.host.AwaitObservers(func() { f.park(h) })
	index := f.host.View().Index()
	for _, g := range f.hostMounts.all() {
		if !g.invalidations.IsWritten(index) {
			f.park(h)
			g.invalidations.Wait(index, cancel, settleTime)
		}
	}
}

// awaitKernel does the same, and then waits until the kernel has the true sizes of the files that are open here. A lock is granted only
// after it. A signal does not end the wait for invalidations, since the caller gets the lock all the same.
func (f *FS) awaitKernel(h *fuse.InHeader, cancel <-chan struct{}) {
	f.awaitInvalidations(h, nil)
	f.awaitSizes(h, cancel)
}

// awaitOtherMounts waits until the other mounts of the host have handled the requests that the kernel had sent them before. One of these
// can be the RELEASE of a closed descriptor, whose lock on one of the resources is held until then: close(2) does not wait for it. It
// returns true if it waited, so that a busy resource is worth another try.
func (f *FS) awaitOtherMounts(c *lockd.Call, inos ...uint64) (waited bool) {
	for _, g := range f.hostMounts.all() {
		for i := 0; g != f && i < len(inos); i++ {
			c.ParkOnce()
			if g.loop.CatchUp(g.fileOf(inos[i]), c.Cancel, settleTime) {
				waited = true
				break
			}
		}
	}
	return waited
}
