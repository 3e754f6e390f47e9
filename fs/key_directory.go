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
func (f *FS) setUpDirectory(h *fuse.InHeader, a aliasNode) fuse.Status {
	v := f.host.View()
	dir := v.Node(nodeid.Resource(a.node))
	switch {
	case dir == nil:
		return fuse.Status(syscall.ESTALE)
	case !dir.Dir:
		return fuse.ENOTDIR
	case a.FeedID != 0 && f.findFeed(h.Uid, a.FeedID) == nil:
		return fuse.Status(syscall.ENXIO)
	case a.IsForKeys && f.rules.hasDomains: // in the dlmfs view, a host's name keeps the file alive
		return fuse.Status(syscall.EOPNOTSUPP)
	}

	if a.Slots != 0 {
		if st := f.ensureSlots(h, a); st != fuse.OK {
			return st
		}
	}
	if !a.IsForKeys || dir.Ino == rootIno || f.options.Restrictions.ReadOnly {
		return fuse.OK
	}
	if _, hasSetting := dir.Xattr(state.XattrEphemeral); !hasSetting {
		if st := f.addSetting(h, dir, state.XattrEphemeral, state.EphemeralKeys); st != fuse.OK {
			return st
		}
	}
	return f.requireKeyNames(h, dir.Ino)
}

// requireKeyNames makes a directory with the setting 0 or 1 check the names of its files. The
// setting alone does not say that a package uses the directory.
func (f *FS) requireKeyNames(h *fuse.InHeader, ino uint64) fuse.Status {
	dir := f.host.View().Node(ino)
	if dir == nil {
		return fuse.OK
	}
	_, hasSetting := dir.Xattr(state.XattrEphemeral)
	_, isDecided := dir.Xattr(state.XattrKeyNames)
	if !hasSetting || isDecided || dir.IsForKeys() {
		return fuse.OK
	}
	return f.addSetting(h, dir, state.XattrKeyNames, "1")
}

// addSetting is like recordSetting, but succeeds if the user cannot record the setting, or another
// program has just done so. A package can do without it.
func (f *FS) addSetting(h *fuse.InHeader, dir *state.Node, name, value string) fuse.Status {
	st := f.recordSetting(h, dir, name, value)
	switch errno := syscall.Errno(st); errno {
	case syscall.EEXIST:
		return fuse.OK
	case syscall.EACCES, syscall.EPERM, syscall.ENOSPC, syscall.EDQUOT:
		f.hostMounts.setUpWarnings.Do(func() {
			f.log.Warn("an application cannot set up its directory, so commands must use the escaped names of its keys; "+
				"give it a directory of its own", "path", f.host.View().Path(dir.Ino), "err", errno)
		})
		return fuse.OK
	}
	return st
}

// recordSetting creates an attribute that says how a directory is used for keys. Normally only its
// owner may do that, but a shared directory often belongs to root. These settings delete nothing, so
// whoever may create and delete files in the directory may record them too.
func (f *FS) recordSetting(h *fuse.InHeader, dir *state.Node, name, value string) fuse.Status {
	c := f.call(h, nil)
	isOwner := h.Uid == 0 || h.Uid == dir.UID
	isTeamDir := (dir.Perm&syscall.S_ISGID != 0 || !isOwner) && !permission.IsSticky(dir)
	isTeamMember := isTeamDir && f.permissions.MayMakeFilesIn(c, dir)
	switch {
	case isTeamMember:
	case !f.hasXattrPermission(h, dir, permission.Write):
		return fuse.EACCES
	case !isOwner:
		return fuse.EPERM
	default:
		return f.setXAttr(&fuse.SetXAttrIn{InHeader: *h, Flags: xattrCreate}, name, []byte(value))
	}

	c.Origin = nil // the kernel does not know that this OPEN changes the directory
	op := &statepb.SetXattr{Ino: dir.Ino, Name: []byte(name), Value: []byte(value), Create: true}
	_, err := f.host.Execute(c, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}})
	return status(err, treeCall)
}
