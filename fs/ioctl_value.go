package fs

import (
	"slices"
	"syscall"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
)

// ioctlValueGet returns a part of the value that a read(2) of the descriptor would return.
func (h *handle) ioctlValueGet(_ *lockd.Call, payload, reply []byte) syscall.Errno {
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
	value := h.fs.rules.shownValue(n.Value, n.Invalid)
	h.mu.Lock()
	if uncommitted, ok := h.work.uncommittedValue(); ok {
		value = append([]byte(nil), uncommitted...)
	}
	h.mu.Unlock()
	v.Generation, v.Size, v.Valid = generation, uint32(len(value)), !n.Invalid
	v.Data = value[min(v.Offset, uint64(len(value))):]
	v.Data = v.Data[:min(len(v.Data), ioc.MaxPiece)]
	v.Encode(reply)
	return 0
}

// ioctlValueSet takes a part of a new value, and commits the value with its last part. The parts come in order.
func (h *handle) ioctlValueSet(c *lockd.Call, payload, reply []byte) syscall.Errno {
	v, err := ioc.DecodeValue(payload)
	if err != nil {
		return syscall.EINVAL
	}
	if h.fs.options.Restrictions.ReadOnly {
		return syscall.EROFS
	}
	if errno := h.checkWrite(0); errno != 0 {
		return errno
	}
	limit := h.writeLimit()
	if int64(v.Size) > int64(limit.Size) {
		return limit.Errno
	}
	value, isComplete, errno := h.addPiece(c, v)
	if v.Data = nil; !isComplete {
		v.Encode(reply)
		return errno
	}
	c.Origin = nil // for an ioctl(2) the kernel raises no inotify event
	if errno := h.replace(c, value); errno != 0 {
		return errno
	}
	if n, generation := h.currentValue(); n != nil {
		v.Generation, v.Valid = generation, !n.Invalid
	}
	v.Encode(reply)
	return 0
}

// ioctlInvalid marks the value invalid.
func (h *handle) ioctlInvalid(c *lockd.Call, payload, reply []byte) syscall.Errno {
	if _, err := ioc.DecodeToken(payload); err != nil {
		return syscall.EINVAL
	}
	if h.fs.options.Restrictions.ReadOnly {
		return syscall.EROFS
	}
	if errno := h.checkWrite(0); errno != 0 {
		return errno
	}
	if !h.lock.Mode().Writes() {
		return syscall.EACCES
	}
	if err := h.fs.host.Invalidate(c, &h.lock, h.ino); err != nil {
		return errno(err, forLock)
	}
	ioc.Token{Token: h.lock.Token(), Mode: uint32(h.lock.Mode())}.Encode(reply)
	return 0
}

// addPiece is partialValues.addPiece for the caller's process.
func (h *handle) addPiece(c *lockd.Call, v ioc.Value) (all []byte, isComplete bool, errno syscall.Errno) {
	process := h.fs.host.ProcessOf(&h.lock, c.PID)
	h.mu.Lock()
	defer h.mu.Unlock()
	pieces := &h.ensureWork().pieces
	all, isComplete, errno = pieces.addPiece(process, v)
	if errno == 0 && !isComplete {
		if errno = h.chargeWork(); errno != 0 {
			*pieces = slices.Delete(*pieces, len(*pieces)-1, len(*pieces))
		}
	}
	h.settleWork()
	return all, isComplete, errno
}
