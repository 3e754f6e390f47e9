package fs

import (
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/readcursor"
	"github.com/lockfs/lockfs/fs/ioc"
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
//	         catches up, and puts the cursor     catches up unless GETATTR has, and
//	         on the version that it describes    gets that version
//
// A GETATTR can be misattributed, because it does not name its descriptor. So a first READ that ends
// exactly at the size of another version fails with ESTALE.

// trackUnreadFile is called before the reply to an OPEN.
func (h *handle) trackUnreadFile(openFlags uint32) {
	if !h.isUnreadWithoutLock() {
		return
	}
	n := h.currentNode()
	if n == nil {
		return
	}
	h.fs.unreadFiles.add(h, unreadFile{
		isNonBlocking: openFlags&syscall.O_NONBLOCK != 0,
		described:     []readcursor.Fingerprint{readcursor.FingerprintOf(n.Value)},
	})
	h.fs.kernel.DropSize(h.nodeID())
}

// isUnreadWithoutLock reports whether the handle's next read is one that this file is about.
func (h *handle) isUnreadWithoutLock() bool {
	if h.fs.mountView != ViewLock || h.lock.Mode() != queue.None || nodeid.IsAlias(h.nodeID()) {
		return false
	}
	h.mu.Lock()
	isUnread := h.work == nil || h.work.reader.readAt == 0
	isPlain := !h.ownMode && h.flags&openedSync == 0
	h.mu.Unlock()
	return isUnread && isPlain && !h.isLeaseProbe()
}

// isLeaseProbe reports whether the handle is for the .lock of a directory without a value. Packages
// read that file to learn whether the host has a lease, and need the answer most during an outage.
func (h *handle) isLeaseProbe() bool {
	if !nodeid.IsLockFile(h.nodeID()) {
		return false
	}
	n := h.currentNode()
	return n == nil || len(n.Value) == 0
}

// hasUnreadFile reports whether a node has an unread descriptor. The kernel must not cache its size
// then.
func (f *FS) hasUnreadFile(node uint64) bool {
	return !nodeid.IsAlias(node) && !nodeid.IsControl(node) && f.unreadFiles.has(nodeid.Resource(node))
}

// catchesUpAfterOpen is false on a linearizable mount, because each request catches up there anyway.
func (f *FS) catchesUpAfterOpen() bool { return !f.options.StaleReads && !f.options.Linearizable }

// getAttrOfUnreadFile handles a GETATTR for a file that has unread descriptors.
func (f *FS) getAttrOfUnreadFile(in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	readers, isBehind := f.readersOfGetAttr(in)
	if isBehind {
		isCurrent, st := f.catchUpForSize(&in.InHeader, readers)
		if st != fuse.OK {
			return st
		}
		if !isCurrent {
			readers = nil
		}
	}
	if in.Flags()&fuse.FUSE_GETATTR_FH != 0 && len(readers) == 1 {
		readers[0].refreshSizeForSeek(&in.InHeader)
	}

	n, st := f.describeOneVersion(in, out)
	if st != fuse.OK {
		return st
	}
	out.SetTimeout(0)
	if n == nil {
		return fuse.OK
	}
	f.unreadFiles.noteDescribed(n.Ino, fingerprintOfReply(n, out.Size))
	if out.Size == uint64(len(n.Value)) {
		for _, h := range readers {
			h.stayOnSizedVersion(n.Value, in.Pid)
		}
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

// readersOfGetAttr returns the unread descriptors that a GETATTR may be for, and whether the host
// has yet to catch up for any of them.
func (f *FS) readersOfGetAttr(in *fuse.GetAttrIn) (readers []*handle, isBehind bool) {
	add := func(h *handle, u *unreadFile) {
		readers = append(readers, h)
		u.isStatted = true
		isBehind = isBehind || !u.isCaughtUp
	}
	if in.Flags()&fuse.FUSE_GETATTR_FH != 0 {
		if h, ok := f.handles.get(in.Fh()).(*handle); ok {
			f.unreadFiles.update(h, func(u *unreadFile) {
				u.noteSeek()
				add(h, u)
			})
		}
		return readers, isBehind
	}
	f.unreadFiles.updateProcess(nodeid.Resource(in.NodeId), in.Pid, func(h *handle, u *unreadFile) {
		// Threads that read the same file side by side must not move each other's versions.
		if h.lock.Opener == in.Pid || !u.isSizedByOpener {
			add(h, u)
		}
	})
	return readers, isBehind
}

// catchUpForSize catches up with the leader before a GETATTR, and reports whether the readers may
// then have this host's version.
//
// Python and others call fstat(2) on everything that they open, so it spares the round trip for a
// file that has never had a value, which is usually only locked. A first READ still catches up.
func (f *FS) catchUpForSize(in *fuse.InHeader, readers []*handle) (isCurrent bool, st fuse.Status) {
	n := f.host.View().Node(nodeid.Resource(in.NodeId))
	switch {
	case n == nil || !f.catchesUpAfterOpen():
		return true, fuse.OK
	case n.Generation == 0 && !f.mayBelieveEmptySize(in):
		return false, fuse.OK
	case f.host.CheckLease() == nil && f.awaitLatestState(in) == fuse.OK:
		for _, h := range readers {
			f.unreadFiles.update(h, func(u *unreadFile) { u.isCaughtUp = true })
		}
		return true, fuse.OK
	case len(n.Value) == 0 && f.mayBelieveEmptySize(in):
		return false, fuse.EIO
	}
	return false, fuse.OK // a read will report the outage, and a lock request will wait for its end
}

// mayBelieveEmptySize reports whether the caller might not read a file whose size is 0. Most programs
// read it anyway, because the files in /proc report that size too, but bash's `.` does not.
func (f *FS) mayBelieveEmptySize(in *fuse.InHeader) bool {
	f.park(in)
	program := process.Program(in.Pid)
	return program == "bash" || program == ""
}

// refreshSizeForSeek is called for the GETATTR of an lseek(2). The kernel seeks by its own size, and
// keeps that if an invalidation overtakes the reply, which is likely just after a change.
func (h *handle) refreshSizeForSeek(in *fuse.InHeader) {
	n := h.currentNode()
	if u, isUncommitted := h.fs.uncommittedSizeOf(h.nodeID(), h.ino); isUncommitted {
		h.fs.unreadFiles.noteSought(h.ino, u.bytes)
	}
	hasChanged := false
	h.fs.unreadFiles.update(h, func(u *unreadFile) {
		hasChanged = n != nil && slices.ContainsFunc(u.described, func(v readcursor.Fingerprint) bool {
			return v.Length() != uint64(len(n.Value))
		})
	})
	if hasChanged {
		h.fs.park(in)
		h.fs.staleSizes.RefreshNow(h.nodeID()) // if this fails, checkSizedRead takes over
	}
}

// describeOneVersion is like GetAttr, but also returns the node that the reply describes. That is
// nil for a removed file.
func (f *FS) describeOneVersion(in *fuse.GetAttrIn, out *fuse.AttrOut) (*state.Node, fuse.Status) {
	n := f.node(in.NodeId)
	for {
		st := f.GetAttr(nil, in, out)
		before := n
		if n = f.node(in.NodeId); st != fuse.OK || n == before {
			return n, st
		}
	}
}

// stayOnSizedVersion makes the handle's first read return the version whose size a thread was given.
func (h *handle) stayOnSizedVersion(version []byte, thread uint32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	isUnread := false
	h.fs.unreadFiles.update(h, func(u *unreadFile) {
		isUnread = true
		u.sizedAt = h.fs.host.Now()
		u.isSizedByOpener = thread == h.lock.Opener
	})
	switch {
	case !isUnread:
	case len(version) == 0:
		h.endVersion()
	default:
		_ = h.setCursor(readcursor.Sized(version)) // without the memory, checkSizedRead takes over
	}
}

// prepareFirstRead does nothing unless this is the first READ of a descriptor without a lock.
func (h *handle) prepareFirstRead(cancel <-chan struct{}, in *fuse.ReadIn) fuse.Status {
	if !h.isUnreadWithoutLock() {
		return fuse.OK
	}
	u := h.fs.unreadFiles.remove(h)
	// Programs that pass O_NONBLOCK only to guard against FIFOs go on to check the file's type.
	mustNotWait := u.isNonBlocking && !u.isStatted
	if h.fs.catchesUpAfterOpen() && !u.isCaughtUp && !mustNotWait {
		if err := h.fs.host.AwaitLinearizable(h.fs.call(&in.InHeader, cancel)); err != nil {
			return status(err, treeCall)
		}
	}
	h.endSizedVersionIfOutdated(in, u.sizedAt)
	if in.Size == 1 && !u.isStatted { // dash's `read` asks for one byte at a time, whatever the size
		return h.checkSizedRead(in, nil)
	}
	return h.checkSizedRead(in, u.described)
}

// outagePause is the delay between two attempts of readThroughOutage.
const outagePause = 200 * time.Millisecond

// readThroughOutage is like readAt, but dash's first read waits for the cluster instead of failing.
// dash takes an error for the end of the file, so its `.` would succeed without loading anything.
func (h *handle) readThroughOutage(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (int, fuse.Status) {
	for {
		n, st := h.readAt(cancel, in, buf)
		if st != fuse.EIO || !h.isUnreadWithoutLock() || h.fs.host.IsDraining() {
			return n, st
		}
		h.fs.park(&in.InHeader)
		if process.Program(in.Pid) != "dash" {
			return n, st
		}
		select {
		case <-cancel:
			return 0, fuse.EINTR
		case <-time.After(outagePause):
		}
	}
}

// sizedTime is how long a reader is assumed to rely on a size, if its read does not show that. A
// program that opens a file long before it reads expects the latest value.
const sizedTime = time.Second

// endSizedVersionIfOutdated lets a first READ return the latest value, unless the reader may rely
// on the size that it was given at sizedAt.
func (h *handle) endSizedVersionIfOutdated(in *fuse.ReadIn, sizedAt time.Duration) {
	h.mu.Lock()
	cursor := h.ensureWork().reader.cursor
	h.mu.Unlock()
	n := h.currentNode()
	if cursor.Version() == nil || n == nil || slices.Equal(cursor.Version(), n.Value) {
		return
	}

	endsAtSize := in.Offset+uint64(in.Size) == uint64(len(cursor.Version()))
	isRecent := h.fs.host.Now()-sizedAt < sizedTime
	if endsAtSize || isRecent {
		h.fs.park(&in.InHeader)
		if !h.fs.hasAskedForLatest(in.Pid, max(sizedAt, h.lock.Opened)) {
			return
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endVersion()
}

// checkSizedRead fails a first READ that ends exactly at the size of one of the given versions, if it
// would get only a part of another one.
func (h *handle) checkSizedRead(in *fuse.ReadIn, described []readcursor.Fingerprint) fuse.Status {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := &h.ensureWork().reader
	r.readAt = h.fs.host.Now()

	version := r.cursor.Version()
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

// CopyFileRange refuses the copy of a reader that has asked for the size, so that cp(1) and others
// fall back to read(2). The kernel would copy from its page cache, which is shared by all versions.
func (f *FS) CopyFileRange(_ <-chan struct{}, in *fuse.CopyFileRangeIn) (uint32, fuse.Status) {
	st := fuse.Status(syscall.EOPNOTSUPP) // the kernel makes the copy, and asks again next time
	if h, ok := f.handles.get(in.FhIn).(*handle); ok {
		f.unreadFiles.update(h, func(u *unreadFile) {
			if u.isStatted {
				st = fuse.EINVAL
			}
		})
	}
	return 0, st
}

// noteLockRequest stops tracking a descriptor that turns out to be for a lock.
func (f *FS) noteLockRequest(fh uint64) {
	if f.unreadFiles.isEmpty() {
		return
	}
	if h, ok := f.handles.get(fh).(*handle); ok && f.unreadFiles.remove(h).sizedAt != 0 {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.endVersion()
	}
}

func (d dispatcher) SetLk(cancel <-chan struct{}, in *fuse.LkIn) fuse.Status {
	d.noteLockRequest(in.Fh)
	return d.FS.SetLk(cancel, in)
}

func (d dispatcher) SetLkw(cancel <-chan struct{}, in *fuse.LkIn) fuse.Status {
	d.noteLockRequest(in.Fh)
	return d.FS.SetLkw(cancel, in)
}

func (d dispatcher) Ioctl(cancel <-chan struct{}, in *fuse.IoctlIn, payload []byte, out *fuse.IoctlOut, reply []byte) fuse.Status {
	const typeBits = 0xff00
	if in.Cmd&typeBits == ioc.CmdInfo&typeBits { // readers send others, as for isatty(3)
		d.noteLockRequest(in.Fh)
	}
	return d.FS.Ioctl(cancel, in, payload, out, reply)
}

// Write also records the size that the kernel gives the file afterward.
func (d dispatcher) Write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	if h, ok := d.handles.get(in.Fh).(*handle); ok && d.unreadFiles.has(h.ino) {
		d.unreadFiles.noteSought(h.ino, in.Offset+uint64(len(data)))
		h.outdateSizes(in.Pid)
	}
	return d.FS.Write(cancel, in, data)
}

// Flush counts the close of a writer's descriptor as a write, because it may commit a truncation.
func (d dispatcher) Flush(cancel <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	if d.unreadFiles.isEmpty() {
		return d.FS.Flush(cancel, in)
	}
	if h, ok := d.handles.get(in.Fh).(*handle); ok && h.lock.Mode().Writes() {
		h.outdateSizes(in.Pid)
	}
	return d.FS.Flush(cancel, in)
}

// outdateSizes lets a thread's process read what it has written through h, even through a descriptor
// that it opened earlier.
func (h *handle) outdateSizes(thread uint32) {
	if !h.fs.unreadFiles.has(h.ino) {
		return
	}
	h.fs.unreadFiles.updateProcess(h.ino, thread, func(_ *handle, u *unreadFile) {
		u.sizedAt = min(u.sizedAt, h.fs.host.Now()-sizedTime)
	})
}
