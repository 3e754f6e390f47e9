package fs

import (
	"strconv"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd/state"
)

// ensureSlots implements the slots= alias option, for programs that cannot use extended attributes.
// It sets the number of slots of a directory that has none, and otherwise checks it.
func (f *FS) ensureSlots(h *fuse.InHeader, a aliasNode) fuse.Status {
	for {
		dir := f.host.View().Node(nodeid.Resource(a.node))
		switch {
		case dir == nil:
			return fuse.Status(syscall.ESTALE)
		case !dir.Dir:
			return fuse.ENOTDIR
		}

		stored, isSet := dir.Xattr(state.XattrSlots)
		count, _ := strconv.Atoi(string(stored))
		switch {
		case isSet && count == int(a.Slots):
			return fuse.OK
		case isSet:
			return fuse.ERANGE
		case f.options.Restrictions.ReadOnly:
			return readOnlyStatus
		}

		in := &fuse.SetXAttrIn{InHeader: *h, Flags: xattrCreate}
		st := f.SetXAttr(nil, in, state.XattrSlots, strconv.AppendUint(nil, uint64(a.Slots), 10))
		if st != fuse.Status(syscall.EEXIST) { // another process has just set it
			return st
		}
	}
}
