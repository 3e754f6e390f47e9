package fs

import (
	"bytes"
	"cmp"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/readcursor"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
)

// valueReader reads values. It decides which version each read gets, and what the read has to wait
// for. It owns each handle's readState.
type valueReader struct {
	*core
	finder      *lockFinder
	freshness   *freshness
	mappings    *mappings
	sizes       *kernelSizes
	staleCalls  *staleCalls
	unreadFiles *unreadFiles
}

func (vr *valueReader) readAt(h *handle, cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (int, fuse.Status) {
	var owner uint64
	if !isPageRead(in) {
		owner = in.LockOwner
	}
	isMapped := isPageRead(in) && vr.mappings.mayBeMapped(h.ino)
	check := func() syscall.Errno {
		errno := h.checkRead(owner)
		if errno != syscall.EACCES || !isMapped {
			return errno
		}
		isWholePages := int(in.Size)%syscall.Getpagesize() == 0
		if isWholePages && h.permissions.Includes(permission.Read) {
			return 0 // otherwise touching a mapping under NL would raise SIGBUS
		}
		return errno
	}
	errno := check()
	needsLease := errno != syscall.EIO || !vr.finishesVersion(h, in)
	if errno != 0 && needsLease {
		return 0, fuse.Status(errno)
	}

	if st := vr.await(&in.InHeader, cancel, vr.hostMounts.pendingOps.DoneOf(h.ino)); st != fuse.OK {
		return 0, st
	}
	if vr.isUnsafeSplice(h, cancel, in) || vr.isRepeatedRingRead(h, in) {
		return 0, fuse.EINVAL
	}
	if st := vr.awaitLatestValue(h, cancel, in); st != fuse.OK {
		return 0, st
	}
	vr.endVersionForField(h, in)

	read := vr.readValue
	if isMapped {
		read = vr.readPages
	}
	n, st := read(h, buf, in)
	if st == fuse.Status(syscall.ESTALE) {
		if removed := vr.staleCalls.removedNode(&in.InHeader, h.ino); removed != nil {
			n, st = copyFrom(buf, vr.rules.shownValue(removed.Value, removed.Invalid), in.Offset), fuse.OK
		}
	}

	// Check again, because the daemon may have been stalled past the end of the lease during the
	// read.
	if needsLease {
		if errno := check(); errno != 0 {
			return 0, fuse.Status(errno)
		}
	}
	if st == fuse.OK {
		vr.noteRead(h, in, n)
	}
	return n, st
}

// awaitLatestValue catches up with the leader, if the READ calls for that.
func (vr *valueReader) awaitLatestValue(h *handle, cancel <-chan struct{}, in *fuse.ReadIn) fuse.Status {
	if vr.isUnreadWithoutLock(h) {
		return vr.prepareFirstRead(h, cancel, in)
	}
	if (h.isSync() || vr.options.Linearizable) && !vr.continuesRead(h, in) {
		return status(vr.host.AwaitLinearizable(vr.call(&in.InHeader, cancel)), treeCall)
	}
	return fuse.OK
}

// copyFrom copies v[off:] to buf and returns the number of bytes copied, which is 0 if off is past
// the end.
func copyFrom(buf, v []byte, off uint64) int {
	if off >= uint64(len(v)) {
		return 0
	}
	return copy(buf, v[off:])
}

// settleRead calls awaitInvalidations after a READ with the given result, unless the reply tells
// the program nothing new about the tree. Programs read a descriptor to find out whether its
// request still waits or its lock is still held. They need that answer most during a partition,
// when an invalidation can be stuck for seconds behind a creation in any directory.
//
// A holder learns nothing new if an earlier reply has waited since its grant (grantIsSettled), and
// the value has not changed since (settledGeneration).
func (vr *valueReader) settleRead(h *handle, in *fuse.InHeader, cancel <-chan struct{}, st fuse.Status) {
	if st == fuse.EIO || st == fuse.EAGAIN {
		return
	}
	n := h.currentNode()
	isHolder := st == fuse.OK && n != nil && h.hasOwnMode()
	if !isHolder || h.isSync() || vr.options.Linearizable {
		vr.freshness.awaitInvalidations(in, cancel)
		return
	}

	h.mu.Lock()
	isSettled := h.flags&grantIsSettled != 0 && h.ensureWork().settledGeneration == n.Generation
	h.mu.Unlock()
	if isSettled {
		return
	}

	vr.freshness.awaitInvalidations(in, cancel)
	select {
	case <-cancel: // the wait may be incomplete
	default:
		h.mu.Lock()
		defer h.mu.Unlock()
		h.flags |= grantIsSettled
		h.ensureWork().settledGeneration = n.Generation
	}
}

// readPages handles a READ that fills the page cache of a file that might have a writable mapping.
// Unlike an ordinary read, it records the pages, so that they can be written back later.
func (vr *valueReader) readPages(h *handle, buf []byte, in *fuse.ReadIn) (int, fuse.Status) {
	n, hasStores := vr.mappings.readMappedWrites(vr.mappings.pageHolder(h), buf, in.Offset)
	st := fuse.OK
	if !hasStores {
		if in.Flags&syscall.O_ACCMODE == syscall.O_RDWR { // a read-only descriptor may be in sendfile(2)
			h.mu.Lock()
			h.endVersion()
			vr.sizes.pin(h)
			h.mu.Unlock()
		}
		n, st = vr.readValue(h, buf, in)
	}
	if st == fuse.OK {
		vr.mappings.notePageRead(h, in, buf[:n])
	}
	return n, st
}

// ioctlValueGet returns up to ioc.MaxPiece bytes of the file's value, starting at the requested
// offset. The value is the same one that read(2) on the descriptor would see.
func (vr *valueReader) ioctlValueGet(_ *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	v, err := ioc.DecodeValue(payload)
	if err != nil {
		return syscall.EINVAL
	}
	if errno := h.checkRead(0); errno != 0 {
		return errno
	}

	n, generation := h.currentValue()
	if n == nil {
		return syscall.ESTALE
	}
	value := vr.rules.shownValue(n.Value, n.Invalid)
	h.mu.Lock()
	if uncommitted, ok := h.writes().uncommittedValue(); ok {
		value = append([]byte(nil), uncommitted...)
	}
	h.mu.Unlock()

	v.Generation = generation
	v.Size = uint32(len(value))
	v.Valid = !n.Invalid
	v.Data = value[min(v.Offset, uint64(len(value))):]
	v.Data = v.Data[:min(len(v.Data), ioc.MaxPiece)]
	v.Encode(reply)
	return 0
}

// exportHandle adds the state of a handle's reads to a handover. The caller must hold h.mu.
func (vr *valueReader) exportHandle(h *handle, x *HandleHandover) {
	cursor := h.work.cursor.Export()
	x.Reading, x.ReadTo = cursor.Version, cursor.Next
	x.ReadLength, x.ReadEOF = cursor.Length, cursor.EOF
	x.ReadsBackward = cursor.ReadsBackward
	x.ReadAt = h.work.readAt
	if n := h.currentNode(); n != nil && len(x.Reading) > 0 && bytes.Equal(x.Reading, n.Value) {
		x.Reading, x.ReadsNewest = nil, true
	}
}

func (vr *valueReader) importHandle(h *handle, x *HandleHandover) {
	if n := h.currentNode(); x.ReadsNewest && n != nil {
		x.Reading = n.Value
	}
	if x.Reading != nil || x.ReadEOF != nil {
		cursor := readcursor.Handover{Version: x.Reading, Next: x.ReadTo, Length: x.ReadLength, EOF: x.ReadEOF, ReadsBackward: x.ReadsBackward}
		_ = vr.setCursor(h, readcursor.Import(cursor)) // limits are off during a reload
	}
	if x.ReadAt != 0 || x.ReadTo != 0 {
		h.ensureWork().readAt = cmp.Or(x.ReadAt, vr.host.Now())
	}
}
