package fs

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
)

// call builds the lockd.Call that represents a FUSE request.
func (m *core) call(h *fuse.InHeader, cancel <-chan struct{}) *lockd.Call {
	c := &lockd.Call{PID: h.Pid, UID: h.Uid, GID: h.Gid, Cancel: cancel, ExpectsLocalFS: m.mountView == ViewPosix}
	c.IgnoresDeadlockWait = c.ExpectsLocalFS && !m.options.HasDeadlockWait
	c.Origin = m.originOf(h.NodeId)
	unique := h.Unique
	c.Park = func() { m.kernel.Park(unique) }
	c.Idle = func(idle bool) { m.kernel.SetIdle(unique, idle) }
	return c
}

// originOf returns the lockd.Call.Origin for a request on a node. For a request through an alias,
// the kernel emits inotify events only on the alias's inode. Without an origin, we emit them on the
// file.
func (m *core) originOf(node uint64) any {
	if nodeid.IsAlias(node) {
		return nil
	}
	return m
}

// channelCall describes the sender of requests. It cannot be interrupted or replayed, because the
// earlier requests of the same write have had their effect.
func (m *core) channelCall(h *fuse.InHeader) *lockd.Call {
	unique := h.Unique
	return &lockd.Call{PID: h.Pid, UID: h.Uid, GID: h.Gid, Park: func() { m.kernel.Park(unique) }}
}

// park makes another goroutine take over reading from the kernel, so that other requests are still
// served. A handler must call it before it blocks.
func (m *core) park(h *fuse.InHeader) { m.kernel.Park(h.Unique) }

// await parks the request and waits until the done channel is closed. It returns EINTR if the
// request is interrupted first. If the done channel is nil or already closed, await returns without
// parking.
func (m *core) await(h *fuse.InHeader, cancel <-chan struct{}, done <-chan struct{}) fuse.Status {
	if done == nil {
		return fuse.OK
	}
	select {
	case <-done:
		return fuse.OK
	default:
	}

	m.park(h)
	select {
	case <-done:
		return fuse.OK
	case <-cancel:
		return fuse.EINTR
	}
}

// awaitClosedLocks waits until the descriptors that have been closed hold no locks on a file, so
// that these are not reported as held. It does not wait for a directory, whose pending operations
// include those of its key files, and so may never end.
func (m *core) awaitClosedLocks(h *fuse.InHeader, cancel <-chan struct{}, ino uint64) fuse.Status {
	if n := m.node(ino); n == nil || n.Dir {
		return fuse.OK
	}
	return m.await(h, cancel, m.hostMounts.pendingOps.DoneOf(ino))
}

// awaitPendingMark waits for what closed locks have yet to do to a file; see awaitClosedLocks.
func (m *core) awaitPendingMark(c *lockd.Call, ino uint64) {
	if !m.isDir(ino) {
		awaitMark(c, m.hostMounts.pendingOps.DoneOf(ino))
	}
}

func (m *core) isOwnThread(thread uint32) bool {
	return m.isEmitterThread(thread) || m.staleSizes.IsThread(thread) || m.flockBlocker.IsHelper(thread)
}

func (m *core) isEmitterThread(thread uint32) bool {
	return m.emitter != nil && thread == m.emitter.ThreadID()
}
