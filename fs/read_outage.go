package fs

import (
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/readcursor"
	"github.com/lockfs/lockfs/lockd/process"
)

// Shells, awk and Perl take an error from read(2) for the end of the file, so `. FILE` would succeed
// without loading anything. A reader without a lock therefore gets no error from an outage: its first
// read waits for the cluster, and the rest of its version needs none.
//
// The first read does fail for a caller that is prepared for that. It shows so with O_NONBLOCK, by
// using pread(2), or by reading a directory's .lock, which is how packages ask for the lease.

// outagePause is the delay between two attempts of readThroughOutage.
const outagePause = 200 * time.Millisecond

// readThroughOutage is like readAt, but a first read waits for the cluster instead of failing.
func (vr *valueReader) readThroughOutage(h *handle, cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (int, fuse.Status) {
	// A page read must not wait, because invalidations and reloads wait for it.
	isBlocking := in.Flags&syscall.O_NONBLOCK == 0 && !isPageRead(in)
	mayWait := isBlocking && !nodeid.IsLockFile(h.nodeID()) && vr.isUnreadWithoutLock(h)

	n, st := vr.readAt(h, cancel, in, buf)
	isOutage := func() bool { return st == fuse.EIO && !h.isLost(in.LockOwner) }
	if !mayWait || !isOutage() {
		return n, st
	}
	vr.park(&in.InHeader)
	if process.ReadCallOf(in.Pid) == process.ReadAtOffset {
		return n, st
	}

	for isOutage() {
		if !vr.pauseIdly(cancel, &in.InHeader) {
			return 0, fuse.EINTR
		}
		n, st = vr.readAt(h, cancel, in, buf)
	}
	return n, st
}

// pauseIdly waits for outagePause, during which a reload may replay the request. It returns false if
// the request is interrupted.
func (vr *valueReader) pauseIdly(cancel <-chan struct{}, in *fuse.InHeader) bool {
	c := vr.call(in, cancel)
	c.ParkOnce()
	c.Idle(true)
	defer c.Proceed()
	defer c.Idle(false)
	select {
	case <-cancel:
		return false
	case <-time.After(outagePause):
		return true
	}
}

// finishesVersion reports whether a READ needs no lease, because it only gets more of a version that
// it has begun to read without a lock.
func (vr *valueReader) finishesVersion(h *handle, in *fuse.ReadIn) bool {
	if isPageRead(in) || !vr.readsWithoutLock(h) || h.hasOwnMode() || h.isLost(in.LockOwner) {
		return false
	}
	h.mu.Lock()
	relation := vr.relationOf(h, in)
	isSync := h.flags&openedSync != 0
	hasMore := h.work != nil && in.Offset < uint64(len(h.work.cursor.Version()))
	h.mu.Unlock()
	if isSync || !hasMore {
		return false
	}
	return relation == readcursor.Continues || (relation == readcursor.SeeksBack && vr.seeksBackToReadOn(h, in))
}
