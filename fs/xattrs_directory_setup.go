package fs

import (
	"strconv"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file sets a directory up for a package. That changes no file's fate, and so cannot conflict
// with another program.

// setUpDirectory implements the alias options ephemeral=keys and slots=, for programs that cannot use
// extended attributes. If it refuses one, it applies neither.
func (xa *xattrs) setUpDirectory(h *fuse.InHeader, a aliasNode) fuse.Status {
	v := xa.host.View()
	dir := v.Node(nodeid.Resource(a.node))
	switch {
	case dir == nil:
		return fuse.Status(syscall.ESTALE)
	case !dir.Dir:
		return fuse.ENOTDIR
	case a.FeedID != 0 && xa.findFeed(h.Uid, a.FeedID) == nil:
		return fuse.Status(syscall.ENXIO)
	case a.IsForKeys && xa.rules.hasDomains: // in the dlmfs view, a host's name keeps the file alive
		return fuse.Status(syscall.EOPNOTSUPP)
	}

	if a.Slots != 0 {
		if st := xa.ensureSlots(h, a); st != fuse.OK {
			return st
		}
	}
	if !a.IsForKeys || dir.Ino == rootIno || xa.options.Restrictions.ReadOnly {
		return fuse.OK
	}
	if _, hasSetting := dir.Xattr(state.XattrEphemeral); !hasSetting {
		if st := xa.addSetting(h, dir, state.XattrEphemeral, state.EphemeralKeys); st != fuse.OK {
			return st
		}
	}
	return xa.requireKeyNames(h, dir.Ino)
}

// requireKeyNames makes a directory with the setting 0 or 1 check the names of its files. The
// setting alone does not say that a package uses the directory.
func (xa *xattrs) requireKeyNames(h *fuse.InHeader, ino uint64) fuse.Status {
	dir := xa.host.View().Node(ino)
	if dir == nil {
		return fuse.OK
	}
	_, hasSetting := dir.Xattr(state.XattrEphemeral)
	_, isDecided := dir.Xattr(state.XattrKeyNames)
	if !hasSetting || isDecided || dir.IsForKeys() {
		return fuse.OK
	}
	return xa.addSetting(h, dir, state.XattrKeyNames, "1")
}

// addSetting is like recordSetting, but succeeds if the user cannot record the setting, or another
// program has just done so. A package can do without it.
func (xa *xattrs) addSetting(h *fuse.InHeader, dir *state.Node, name, value string) fuse.Status {
	st := xa.recordSetting(h, dir, name, value)
	switch errno := syscall.Errno(st); errno {
	case syscall.EEXIST:
		return fuse.OK
	case syscall.EACCES, syscall.EPERM, syscall.ENOSPC, syscall.EDQUOT:
		xa.hostMounts.setUpWarnings.Do(func() {
			xa.log.Warn("an application cannot set up its directory, so commands must use the escaped names of its keys; "+
				"give it a directory of its own", "path", xa.host.View().Path(dir.Ino), "err", errno)
		})
		return fuse.OK
	}
	return st
}

// recordSetting creates an attribute that says how a directory is used for keys. Normally only its
// owner may do that, but a shared directory often belongs to root. These settings delete nothing, so
// whoever may create and delete files in the directory may record them too.
func (xa *xattrs) recordSetting(h *fuse.InHeader, dir *state.Node, name, value string) fuse.Status {
	c := xa.call(h, nil)
	isOwner := h.Uid == 0 || h.Uid == dir.UID
	isTeamDir := (dir.Perm&syscall.S_ISGID != 0 || !isOwner) && !permission.IsSticky(dir)
	isTeamMember := isTeamDir && xa.permissions.MayMakeFilesIn(c, dir)
	switch {
	case isTeamMember:
	case !xa.hasPermission(h, dir, permission.Write):
		return fuse.EACCES
	case !isOwner:
		return fuse.EPERM
	default:
		return xa.set(&fuse.SetXAttrIn{InHeader: *h, Flags: xattrCreate}, name, []byte(value))
	}

	c.Origin = nil // the kernel does not know that this OPEN changes the directory
	op := &statepb.SetXattr{Ino: dir.Ino, Name: []byte(name), Value: []byte(value), Create: true}
	_, err := xa.host.Execute(c, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}})
	return status(err, treeCall)
}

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
