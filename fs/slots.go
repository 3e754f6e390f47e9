package fs

import (
	"strconv"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// slotQueueName is the file whose lock orders the waiters of a semaphore.
const slotQueueName = ".queue"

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

// isStalledSlotQueue reports whether a file is a semaphore's queue, and has no head because of a host
// that does not respond. Without that host's reports, the waiters cannot tell this from a queue that
// is moving fast, or waiting for a lock on the directory.
func (f *FS) isStalledSlotQueue(c *lockd.Call, ino uint64) bool {
	v := f.host.View()
	n := v.Node(ino)
	if n == nil || n.Name != slotQueueName || !v.HasSlots(n) {
		return false
	}
	if locks := f.summarizeLocks(c, ino); locks.holders > 0 || locks.waiters == 0 {
		return false
	}
	return f.findSilentBlocker(c, n) != "" || f.findSilentWaiter(c, n) != ""
}
