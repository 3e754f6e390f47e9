package fs

import (
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/readcursor"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// trackUnreadFile is called before the reply to an OPEN.
func (vr *valueReader) trackUnreadFile(h *handle, openFlags uint32) {
	if !vr.isUnreadWithoutLock(h) {
		return
	}
	n := h.currentNode()
	if n == nil {
		return
	}
	vr.unreadFiles.add(h, readcursor.FingerprintOf(n.Value), openFlags&syscall.O_NONBLOCK != 0)
	vr.importSizedVersion(h)
	vr.kernel.DropSize(h.nodeID())
}

// exportSizedVersion puts the cursor of an unread descriptor on the version whose size its reader
// has, so that a reload hands it over.
func (vr *valueReader) exportSizedVersion(h *handle) {
	if !vr.unreadFiles.has(h.ino) || !vr.isUnreadWithoutLock(h) {
		return
	}
	known := vr.unreadFiles.sizesOf(h)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endVersion()
	if known.version != nil && !known.isOutdated {
		_ = vr.setCursor(h, readcursor.Sized(known.version)) // the user has paid for it already
	}
}

// importSizedVersion does nothing unless a reload has brought the result of exportSizedVersion.
func (vr *valueReader) importSizedVersion(h *handle) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work == nil || h.work.cursor.Version() == nil {
		return
	}
	vr.unreadFiles.restoreSize(h, h.work.cursor.Version())
}

// isUnreadWithoutLock reports whether the handle's next read is the first one without a lock; see
// unread_files_first_read.go.
func (vr *valueReader) isUnreadWithoutLock(h *handle) bool {
	if vr.mountView != ViewLock || h.lock.Mode() != queue.None || nodeid.IsAlias(h.nodeID()) {
		return false
	}
	h.mu.Lock()
	isUnread := h.work == nil || h.work.readAt == 0
	isPlain := !h.ownMode && h.flags&openedSync == 0
	h.mu.Unlock()
	return isUnread && isPlain && !vr.isLeaseProbe(h)
}

// isLeaseProbe reports whether the handle is for the .lock of a directory without a value. Packages
// read that file to learn whether the host has a lease, and need the answer most during an outage.
func (vr *valueReader) isLeaseProbe(h *handle) bool {
	if !nodeid.IsLockFile(h.nodeID()) {
		return false
	}
	n := h.currentNode()
	return n == nil || len(n.Value) == 0
}

// prepareFirstRead is called for the first READ of a descriptor without a lock. It changes nothing
// until the host has caught up, so it may be repeated.
func (vr *valueReader) prepareFirstRead(h *handle, cancel <-chan struct{}, in *fuse.ReadIn) fuse.Status {
	if vr.options.Linearizable || (vr.unreadFiles.catchesUpAfterOpen() && vr.unreadFiles.needsCatchUp(h)) {
		c := vr.call(&in.InHeader, cancel)
		if isPageRead(in) {
			c.Idle = nil // a reload cannot replay it
		}
		if st := vr.unreadFiles.catchUp(c); st != fuse.OK {
			return st
		}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	r := &h.ensureWork().readState
	if r.readAt != 0 { // another thread's read has come first
		return fuse.OK
	}
	r.readAt = vr.host.Now()
	known := vr.unreadFiles.sizesOf(h)
	vr.unreadFiles.remove(h)
	h.endVersion()
	if known.isReliedOnBy(in) {
		_ = vr.setCursor(h, readcursor.Sized(known.version)) // without the memory, checkSizedRead takes over
	}
	if in.Size == 1 && !known.isStatted { // a shell's `read` asks for one byte at a time, whatever the size
		return fuse.OK
	}
	return vr.checkSizedRead(h, in, known.described)
}

// checkSizedRead fails a first READ that ends exactly at the size of one of the given versions, if it
// would get only a part of another one. The caller must hold h.mu.
func (vr *valueReader) checkSizedRead(h *handle, in *fuse.ReadIn, described []readcursor.Fingerprint) fuse.Status {
	version := h.work.cursor.Version()
	if n := h.currentNode(); version == nil && n != nil {
		version = n.Value
	}
	end, length := in.Offset+uint64(in.Size), uint64(len(version))
	isCut := end < length || (end > length && in.Offset > 0)
	isMeant := func(v readcursor.Fingerprint) bool { return v.Length() == end && !v.IsStartOf(version) }
	if isCut && !isPageRead(in) && slices.ContainsFunc(described, isMeant) {
		h.endVersion()
		return fuse.Status(syscall.ESTALE)
	}
	return fuse.OK
}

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
