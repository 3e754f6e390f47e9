package fs

import (
	"slices"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/readcursor"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file keeps two promises to a program that opens a file without a lock in the lock view:
//
//   - It reads no value that had been replaced before the open. NFS calls this close-to-open
//     consistency. The host catches up with the leader's read index, once for each open.
//   - If it asks for the size and reads that much, it gets one whole value or an error.
//
// OPEN itself does not wait, because flock(1) makes the same call. It only drops the size from the
// kernel's cache. Until the descriptor reads or requests a lock, every stat(2) of the file then
// reaches the daemon:
//
//	OPEN ──► GETATTR by the opener's process ──► READ
//	         catches up, and records the         catches up unless GETATTR has, and
//	         version that it describes           gets that version
//
// A GETATTR can be misattributed, because it does not name its descriptor. So a first READ that ends
// exactly at the size of another version fails with ESTALE.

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

// noteChangeDuringOpen records whether the value has changed since an OPEN began. The kernel may
// then have the size of a version that the descriptor has no record of.
func (t *unreadFiles) noteChangeDuringOpen(h *handle, before *state.View) {
	after := t.host.View()
	if after != before && after.Node(h.ino) != before.Node(h.ino) {
		t.doubtKernelSize(h)
	}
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

// isUnreadWithoutLock reports whether the handle's next read is one that this file is about.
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

// hasNode reports whether a node has an unread descriptor. The kernel must not cache its size
// then.
func (t *unreadFiles) hasNode(node uint64) bool {
	return !nodeid.IsAlias(node) && !nodeid.IsControl(node) && t.has(nodeid.Resource(node))
}

// catchesUpAfterOpen is false on a linearizable mount, because each request catches up there anyway.
func (t *unreadFiles) catchesUpAfterOpen() bool {
	return !t.options.StaleReads && !t.options.Linearizable
}

// getAttrOfUnreadFile handles a GETATTR for a file that has unread descriptors.
func (at *attributes) getAttrOfUnreadFile(cancel <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	request := sizeRequest{ino: nodeid.Resource(in.NodeId), thread: in.Pid, uid: in.Uid, ledger: at.host.Memory()}
	if in.Flags()&fuse.FUSE_GETATTR_FH != 0 {
		request.seeker = at.handles.getHandle(in.Fh())
	}
	at.unreadFiles.beginSize(&request)
	isForReaders := request.hasReaders
	if request.isBehind {
		isCurrent, st := at.unreadFiles.catchUpForSize(cancel, &in.InHeader)
		if st != fuse.OK {
			return st
		}
		isForReaders = isCurrent
	}
	if isForReaders && request.seeker != nil {
		at.unreadFiles.refreshSizeForSeek(request.seeker, &in.InHeader)
	}

	n, st := at.describeOneVersion(in, out)
	if st != fuse.OK {
		return st
	}
	out.SetTimeout(0)
	if n == nil {
		return fuse.OK
	}
	at.unreadFiles.noteDescribed(n.Ino, fingerprintOfReply(n, out.Size))
	if isForReaders && out.Size == uint64(len(n.Value)) {
		at.unreadFiles.noteSize(&request, n.Value)
	}
	return fuse.OK
}

// fingerprintOfReply identifies the version whose size a reply about n has given. A writer gets the
// size of its buffer instead of the value's, and so does everyone while that is being committed.
func fingerprintOfReply(n *state.Node, size uint64) readcursor.Fingerprint {
	if size == uint64(len(n.Value)) {
		return readcursor.FingerprintOf(n.Value)
	}
	return readcursor.FingerprintOfLength(size)
}

// catchUp waits until the host has applied everything that was committed before the call.
func (t *unreadFiles) catchUp(c *lockd.Call) fuse.Status {
	began := t.now()
	if err := t.host.AwaitLinearizableOrSignal(c); err != nil {
		return status(err, treeCall)
	}
	t.noteCaughtUp(began)
	return fuse.OK
}

// catchUpForSize catches up with the leader before a GETATTR, and reports whether the readers may
// then have this host's version.
//
// Python and others call fstat(2) on everything that they open, so it spares the round trip for a
// file that has never had a value, which is usually only locked. A first READ still catches up.
func (t *unreadFiles) catchUpForSize(cancel <-chan struct{}, in *fuse.InHeader) (isCurrent bool, st fuse.Status) {
	n := t.host.View().Node(nodeid.Resource(in.NodeId))
	if n == nil || !t.catchesUpAfterOpen() {
		return true, fuse.OK
	}
	if n.Generation == 0 && !t.mayBelieveEmptySize(in) {
		return false, fuse.OK
	}

	if t.host.CheckLease() == nil {
		c := t.call(in, cancel)
		c.Idle = nil // a reload cannot replay a GETATTR
		if t.catchUp(c) == fuse.OK {
			return true, fuse.OK
		}
	}
	if len(n.Value) == 0 && t.mayBelieveEmptySize(in) {
		return false, fuse.EIO
	}
	// Programs do not expect EINTR here. Their read or lock request will wait for the cluster.
	return false, fuse.OK
}

// mayBelieveEmptySize reports whether the caller might not read a file whose size is 0. Most programs
// read it anyway, because the files in /proc report that size too, but bash's `.` does not.
func (t *unreadFiles) mayBelieveEmptySize(in *fuse.InHeader) bool {
	t.park(in)
	program := process.Program(in.Pid)
	return program == "bash" || program == ""
}

// refreshSizeForSeek is called for the GETATTR of an lseek(2). The kernel seeks by its own size, and
// keeps that if an invalidation overtakes the reply, which is likely just after a change.
func (t *unreadFiles) refreshSizeForSeek(h *handle, in *fuse.InHeader) {
	n := h.currentNode()
	if size, isUncommitted := t.sizes.writersSize(h.nodeID(), h.ino); isUncommitted {
		t.noteKernelSize(h.ino, size)
	}
	hasOtherSize := func(v readcursor.Fingerprint) bool { return v.Length() != uint64(len(n.Value)) }
	known := t.sizesOf(h)
	if n != nil && (known.doubtsKernelSize || slices.ContainsFunc(known.described, hasOtherSize)) {
		t.park(in)
		t.staleSizes.RefreshNow(h.nodeID()) // if this fails, checkSizedRead takes over
	}
}

// describeOneVersion is like GetAttr, but also returns the node that the reply describes. That is
// nil for a removed file.
func (at *attributes) describeOneVersion(in *fuse.GetAttrIn, out *fuse.AttrOut) (*state.Node, fuse.Status) {
	n := at.node(in.NodeId)
	for {
		st := at.getAttr(in, out)
		before := n
		if n = at.node(in.NodeId); st != fuse.OK || n == before {
			return n, st
		}
	}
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

// isReliedOnBy reports whether a first READ must get k.version. A buffered reader does not show that
// it relies on the size, so that is assumed until its process has a reason to expect a later value.
func (k knownSizes) isReliedOnBy(in *fuse.ReadIn) bool {
	if k.version == nil || k.wantsLatest {
		return false
	}
	endsAtSize := in.Offset+uint64(in.Size) == uint64(len(k.version))
	return endsAtSize || !k.isOutdated
}

// checkSizedRead fails a first READ that ends exactly at the size of one of the given versions, if it
// would get only a part of another one. The caller must hold mu.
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
