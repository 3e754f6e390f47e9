package fs

import (
	"slices"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/readcursor"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// unreadFiles and valueReader keep two promises to a program that opens a file without a lock in
// the lock view:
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

// noteChangeDuringOpen records whether the value has changed since an OPEN began. The kernel may
// then have the size of a version that the descriptor has no record of.
func (t *unreadFiles) noteChangeDuringOpen(h *handle, before *state.View) {
	after := t.host.View()
	if after != before && after.Node(h.ino) != before.Node(h.ino) {
		t.doubtKernelSize(h)
	}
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

// The kernel sets its size of a file to 0 after an open with O_TRUNC, whatever the daemon replies.
// A reader's sendfile(2) then returns 0 without sending a READ, so isUnsafeSplice cannot refuse it,
// and the reader takes the value for empty.
//
// The daemon next hears of that reader when it closes the file, so that call fails. A program that
// merely had no use for the file must not be affected. The difference is in the kernel's counters:
// since the size was 0, the copying thread has made a call that writes, but has written nothing.

// watchForEmptyCopies is called before the reply to a request after which the kernel may have the
// size 0 for a file with unread descriptors.
func (t *unreadFiles) watchForEmptyCopies(in *fuse.InHeader) {
	if !t.sizes.hasWriters() || !t.hasNode(in.NodeId) {
		return
	}
	ino := nodeid.Resource(in.NodeId)
	n := t.host.View().Node(ino)
	// Even a write that the daemon has answered raises the size only once the writer runs again.
	_, isUncommitted := t.sizes.writersSize(in.NodeId, ino)
	if !isUncommitted || n == nil || len(n.Value) == 0 {
		return
	}

	// A second caller must not reply while the first still reads the counters, so a descriptor counts
	// as watched only once it has them.
	for _, h := range t.unwatched(ino) {
		t.park(in)
		counts, ok := process.WriteCountsOf(h.lock.Opener)
		t.watch(h, copyWatch{counts: counts, hasCounts: ok})
	}
}

// copyWatch has the counters of a descriptor's opener from before the kernel's size became 0.
type copyWatch struct {
	counts    process.WriteCounts
	hasCounts bool
}

// hasCopiedNothing reports whether a thread that closes the handle has taken the value for empty.
func (t *unreadFiles) hasCopiedNothing(h *handle, in *fuse.InHeader) bool {
	if t.isEmpty() {
		return false
	}
	before := t.copyWatchOf(h)
	if !before.hasCounts || in.Pid != h.lock.Opener {
		return false
	}
	t.park(in)
	after, ok := process.WriteCountsOf(in.Pid)
	return ok && after.Calls > before.counts.Calls && after.Bytes == before.counts.Bytes
}
