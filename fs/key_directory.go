package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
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
