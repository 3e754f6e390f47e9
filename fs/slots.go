package fs

import (
	"strconv"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// slotQueueName is the file whose lock orders the waiters of a semaphore.
const slotQueueName = ".queue"

// maxSlots is the highest number that state.XattrSlots accepts.
const maxSlots = 1 << 20

// ensureSlots implements the slots= alias option, for programs that cannot use extended attributes.
// It sets the number of slots of a directory that has none, and otherwise checks it.
func (xa *xattrs) ensureSlots(h *fuse.InHeader, a aliasNode) fuse.Status {
	for {
		dir := xa.host.View().Node(nodeid.Resource(a.node))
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
		case xa.options.Restrictions.ReadOnly:
			return readOnlyStatus
		}

		in := &fuse.SetXAttrIn{InHeader: *h, Flags: xattrCreate}
		st := xa.set(in, state.XattrSlots, strconv.AppendUint(nil, uint64(a.Slots), 10))
		if st != fuse.Status(syscall.EEXIST) { // another process has just set it
			return st
		}
	}
}

// changeSlotCount executes a command that sets or removes a directory's number of slots, and keeps
// the record in controldir.FormerSlotsXattr.
func (xa *xattrs) changeSlotCount(c *lockd.Call, ino uint64, command *statepb.Command) error {
	op := command.GetSetXattr()
	newCount, _ := strconv.Atoi(string(op.GetValue()))
	isRemoval := command.GetRemoveXattr() != nil

	isFirstCount := op.GetCreate()
	if !isFirstCount && (newCount > 0 || isRemoval) {
		if _, err := xa.host.Barrier(c); err != nil { // another host may have just raised the number
			return err
		}
		if dir := xa.host.View().Node(ino); dir != nil { // otherwise, the change itself fails
			isFirstCount = !isRemoval && controldir.SlotCountIn(dir, state.XattrSlots) == 0
			if err := xa.recordFormerSlots(c, dir, newCount); err != nil {
				return err
			}
		}
	}

	if _, err := xa.host.Execute(c, command); err != nil {
		return err
	}
	if isFirstCount {
		// This fails if there is a record already. Without one, every numbered lock counts, which is safe.
		start := &statepb.SetXattr{Ino: ino, Name: []byte(controldir.FormerSlotsXattr), Value: op.GetValue(), Create: true}
		_, _ = xa.host.Execute(c, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: start}})
	}
	return nil
}

// recordFormerSlots records a directory's number of slots if newCount is lower, or 0 for a removal.
// The record must come first, so that whoever sees the lower number also counts the holders of the
// removed slots.
func (xa *xattrs) recordFormerSlots(c *lockd.Call, dir *state.Node, newCount int) error {
	count := controldir.SlotCountIn(dir, state.XattrSlots)
	recorded := controldir.SlotCountIn(dir, controldir.FormerSlotsXattr)
	// Without a record, the number may have been higher before, so it must stay unknown.
	staysUnknown := recorded == 0 && newCount > 0
	if staysUnknown || count <= max(newCount, recorded) {
		return nil
	}
	if recorded == 0 { // a removal, after which the next number would start a record that is too low
		count = maxSlots
	}
	op := &statepb.SetXattr{Ino: dir.Ino, Name: []byte(controldir.FormerSlotsXattr), Value: []byte(strconv.Itoa(count))}
	_, err := xa.host.Execute(c, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}})
	return err
}

// isStalledSlotQueue reports whether a file is a semaphore's queue, and has no head because of a host
// that does not respond. Without that host's reports, the waiters cannot tell this from a queue that
// is moving fast, or waiting for a lock on the directory.
func (li *lockInspector) isStalledSlotQueue(c *lockd.Call, ino uint64) bool {
	v := li.host.View()
	n := v.Node(ino)
	if n == nil || n.Name != slotQueueName || !v.HasSlots(n) {
		return false
	}
	if locks := li.summarizeLocks(c, ino); locks.holders > 0 || locks.waiters == 0 {
		return false
	}
	return li.findSilentBlocker(c, n) != "" || li.findSilentWaiter(c, n) != ""
}
