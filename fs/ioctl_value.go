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

// ioctlValueSet takes a part of a new value, and commits the value with its last part. The parts
// come in order.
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
	v.Data = nil
	if !isComplete {
		v.Encode(reply)
		return errno
	}
	c.Origin = nil // for an ioctl(2) the kernel raises no inotify event
	if errno := h.replaceValue(c, value); errno != 0 {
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
		return errno(err, lockCall)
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
	h.updateWorkCharge()
	return all, isComplete, errno
}

// partialValue is what has arrived of a value or an update that comes by ioctl(2), in pieces. Its
// fields are exported for a handover.
type partialValue struct {
	Process uint32 // that sends it; 0: not known
	Tag     uint64 // see ioc.Value.Generation
	Bytes   []byte
}

// partialValues are those of one handle, the oldest first. Several processes and threads that share
// a descriptor may send at once.
type partialValues []partialValue

// maxPartialValues limits them, since a sender may die before its last piece. Beyond it the oldest
// one is dropped.
const maxPartialValues = 16

// addPiece adds a piece of a process to those that came before. With the last piece it returns all
// their bytes.
func (p *partialValues) addPiece(process uint32, v ioc.Value) (all []byte, isComplete bool, errno syscall.Errno) {
	isSame := func(x partialValue) bool { return (x.Process == process || x.Process == 0) && x.Tag == v.Generation }
	i := slices.IndexFunc(*p, isSame)
	if i >= 0 && v.Offset != 0 {
		all = (*p)[i].Bytes
	}
	if v.Offset != uint64(len(all)) || len(v.Data) == 0 && v.Size != 0 {
		return nil, false, syscall.EINVAL
	}
	*p = slices.DeleteFunc(*p, isSame)
	if all = append(all, v.Data...); len(all) >= int(v.Size) {
		return all, true, 0
	}
	if len(*p) == maxPartialValues {
		*p = slices.Delete(*p, 0, 1)
	}
	*p = append(*p, partialValue{Process: process, Tag: v.Generation, Bytes: all})
	return nil, false, 0
}
