package fs

import (
	"slices"
	"syscall"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
)

// ioctlValueSet receives one piece of a new value, and commits the value after the last piece. The
// pieces must arrive in order.
func (vw *valueWriter) ioctlValueSet(c *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	v, err := ioc.DecodeValue(payload)
	if err != nil {
		return syscall.EINVAL
	}
	if vw.options.Restrictions.ReadOnly {
		return syscall.EROFS
	}
	if errno := h.checkWrite(0); errno != 0 {
		return errno
	}
	limit := vw.writeLimit(h)
	if int64(v.Size) > int64(limit.Size) {
		return vw.refuseValue(h, limit.Errno)
	}

	value, isComplete, errno := vw.addPiece(c, h, v)
	v.Data = nil
	if !isComplete {
		v.Encode(reply)
		return errno
	}

	c.Origin = nil // the kernel emits no inotify event for an ioctl(2)
	if errno := vw.replaceValue(c, h, value); errno != 0 {
		return vw.refuseValue(h, errno)
	}
	if n, generation := h.currentValue(); n != nil {
		v.Generation, v.Valid = generation, !n.Invalid
	}
	v.Encode(reply)
	return 0
}

// refuseValue tells the write buffer that a new value was not stored, and returns errno.
func (vw *valueWriter) refuseValue(h *handle, errno syscall.Errno) syscall.Errno {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ensureWork().writeBuffer.CancelTruncation()
	vw.settleBuffer(h)
	return errno
}

// ioctlInvalid marks the value invalid.
func (vw *valueWriter) ioctlInvalid(c *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	if _, err := ioc.DecodeToken(payload); err != nil {
		return syscall.EINVAL
	}
	if vw.options.Restrictions.ReadOnly {
		return syscall.EROFS
	}
	if errno := h.checkWrite(0); errno != 0 {
		return errno
	}
	if !h.lock.Mode().Writes() {
		return syscall.EACCES
	}
	if err := vw.host.Invalidate(c, &h.lock, h.ino); err != nil {
		return errno(err, lockCall)
	}
	ioc.Token{Token: h.lock.Token(), Mode: uint32(h.lock.Mode())}.Encode(reply)
	return 0
}

// addPiece appends a piece to the value that the calling process is sending through this handle.
// The memory is charged to the user who opened the handle. After the last piece, addPiece returns
// the complete value.
func (vw *valueWriter) addPiece(c *lockd.Call, h *handle, v ioc.Value) (all []byte, isComplete bool, errno syscall.Errno) {
	process := vw.host.ProcessOf(&h.lock, c.PID)
	h.mu.Lock()
	defer h.mu.Unlock()
	pieces := &h.ensureWork().pieces
	all, isComplete, errno = pieces.addPiece(process, v)
	if errno == 0 && !isComplete {
		if errno = vw.chargeBuffers(h); errno != 0 {
			*pieces = slices.Delete(*pieces, len(*pieces)-1, len(*pieces))
		}
	}
	vw.updateCharge(h)
	return all, isComplete, errno
}

// partialValue is a value or an [ioc.Update] that has not been fully received yet. Programs send
// these in pieces, with one ioctl(2) call per piece. The fields are exported because the struct is
// part of the handover.
type partialValue struct {
	Process uint32 // PID of the sender, or 0 if unknown
	Tag     uint64 // identifies the transfer; see ioc.Value.Generation
	Bytes   []byte
}

// partialValues lists the values that a handle has only partly received through ioctl(2), oldest
// first. There can be several, because processes and threads that share a descriptor may each be
// sending one.
type partialValues []partialValue

// maxPartialValues limits how many partly received values a handle keeps, because a process may die
// before it has sent the whole value. At the limit, the oldest is dropped.
const maxPartialValues = 16

// addPiece stores one piece of a value that a process is sending in several ioctl(2) calls. Pieces
// belong together if they have the same process and the same tag (v.Generation). A piece with
// offset 0 starts a new value. After the last piece, addPiece returns the complete value.
func (p *partialValues) addPiece(process uint32, v ioc.Value) (all []byte, isComplete bool, errno syscall.Errno) {
	isSame := func(x partialValue) bool { return (x.Process == process || x.Process == 0) && x.Tag == v.Generation }
	i := slices.IndexFunc(*p, isSame)
	if i >= 0 && v.Offset != 0 {
		all = (*p)[i].Bytes
	}
	isMissingData := len(v.Data) == 0 && v.Size != 0
	if v.Offset != uint64(len(all)) || isMissingData {
		return nil, false, syscall.EINVAL
	}

	*p = slices.DeleteFunc(*p, isSame)
	all = append(all, v.Data...)
	if len(all) >= int(v.Size) {
		return all, true, 0
	}
	if len(*p) == maxPartialValues {
		*p = slices.Delete(*p, 0, 1)
	}
	*p = append(*p, partialValue{Process: process, Tag: v.Generation, Bytes: all})
	return nil, false, 0
}
