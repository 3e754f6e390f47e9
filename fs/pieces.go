package fs

import (
	"slices"
	"syscall"

	"github.com/lockfs/lockfs/fs/ioc"
)

// partialValue is what has arrived of a value or an update that comes by ioctl(2), in pieces. Its fields are exported for a handover.
type partialValue struct {
	Process uint32 // that sends it; 0: not known
	Tag     uint64 // see ioc.Value.Generation
	Bytes   []byte
}

// partialValues are those of one handle, the oldest first. Several processes and threads that share a descriptor may send at once.
type partialValues []partialValue

// maxPartialValues limits them, since a sender may die before its last piece. Beyond it the oldest one is dropped.
const maxPartialValues = 16

// addPiece adds a piece of a process to those that came before. With the last piece it returns all their bytes.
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
