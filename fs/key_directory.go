package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file sets a directory up for a package. Our packages pass ephemeral=keys, which changes no
// file's fate, and so cannot conflict with another program. Those of 0.12 pass ephemeral=0 or
// ephemeral=1, and rely on the directory to decide for all of its files.

// mixedKeysXattr marks a directory that was accepted for ephemeral=1, but could not be made
// ephemeral because of other programs' files. Without the mark, the values that its keys leave
// behind would get it refused the next time. The name lacks state.XattrPrefix, so it needs no
// format level.
const mixedKeysXattr = "user.lockfs-mixed-keys"

// setUpDirectory implements the alias options ephemeral= and slots=, for programs that cannot use
// extended attributes. If it refuses one, it applies neither: ephemeral= is checked first and
// recorded last, and whoever may set the slots may also record it.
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
	}

	use, st := unchangedUse, fuse.OK
	if a.Ephemeral != alias.Unset {
		use, st = f.chooseUse(v, dir, a.Ephemeral)
	}
	if st == fuse.OK && a.Slots != 0 {
		st = f.ensureSlots(h, a)
	}
	if st != fuse.OK {
		return st
	}
	if st := f.recordUse(h, dir, use); st != fuse.OK || a.Ephemeral == alias.Unset {
		return st
	}
	return f.requireKeyNames(h, dir.Ino)
}

// directoryUse is what the ephemeral= option records about a directory.
type directoryUse uint8

const (
	unchangedUse directoryUse = iota
	valuesUse
	ephemeralUse
	keysUse
	mixedUse // see mixedKeysXattr
)

// chooseUse never changes how a directory treats the files of other programs. For ephemeral=1,
// a directory that is not ephemeral yet
//
//   - becomes ephemeral if it has only key files,
//   - is accepted as it is if its other files are empty, or it is set up for keys, and
//   - is refused if it has anything else, or is set up to keep values.
//
// Below the format level of key files, ephemeral=keys means ephemeral=1.
func (f *FS) chooseUse(v *state.View, dir *state.Node, setting alias.Setting) (directoryUse, fuse.Status) {
	_, isMixed := dir.Xattr(mixedKeysXattr)
	_, hasSetting := dir.Xattr(state.XattrEphemeral)
	wantsKeys := setting == alias.Keys && v.HasKeyFiles()
	wantsEphemeral := setting != alias.Off
	isReadOnly := f.options.Restrictions.ReadOnly
	switch {
	case f.rules.hasDomains: // in the dlmfs view, a host's name keeps the file alive
		return unchangedUse, fuse.Status(syscall.EOPNOTSUPP)
	case wantsKeys && (hasSetting || dir.Ino == rootIno || isReadOnly):
		return unchangedUse, fuse.OK
	case wantsKeys:
		return keysUse, fuse.OK
	case dir.Ephemeral && !wantsEphemeral:
		return unchangedUse, fuse.Status(syscall.EEXIST)
	case dir.Ephemeral || isMixed || (dir.IsForKeys() && isReadOnly):
		return unchangedUse, fuse.OK
	}

	hasOnlyEmpty := hasOnlyEmptyFiles(v, dir.Ino)
	keepsValues := !dir.IsForKeys() && (hasSetting || dir.Ino == rootIno || !hasOnlyEmpty)
	switch {
	case !wantsEphemeral && (keepsValues || isReadOnly):
		return unchangedUse, fuse.OK
	case !wantsEphemeral:
		return valuesUse, fuse.OK
	case keepsValues:
		return unchangedUse, fuse.Status(syscall.ENOTEMPTY)
	case isReadOnly:
		return unchangedUse, readOnlyStatus
	case !hasOnlyEmpty || f.hasFilesOfOthers(v, dir.Ino):
		return mixedUse, fuse.OK
	}
	return ephemeralUse, fuse.OK
}

func (f *FS) recordUse(h *fuse.InHeader, dir *state.Node, use directoryUse) fuse.Status {
	var st fuse.Status
	switch use {
	case valuesUse: // best effort: not every user can record the setting
		f.recordSetting(h, dir, state.XattrEphemeral, "0", 0)
	case keysUse: // it must not replace what another program has set meanwhile
		st = f.recordSetting(h, dir, state.XattrEphemeral, state.EphemeralKeys, xattrCreate)
		return f.tolerateRefusal(st, dir, uncheckedNames)
	case ephemeralUse:
		st = f.recordSetting(h, dir, state.XattrEphemeral, "1", 0)
	case mixedUse:
		if st = f.recordSetting(h, dir, mixedKeysXattr, "1", 0); st == fuse.OK {
			f.log.Warn("a directory of keys has other programs' files, so it was not made ephemeral, and key files will pile up; "+
				"give the keys a directory of their own", "path", f.host.View().Path(dir.Ino))
		}
	}

	// A package of 0.12 relies on its owner's set-up, which may have been for keys.
	if dir.IsForKeys() {
		return f.tolerateRefusal(st, dir, "the files of its keys will pile up")
	}
	return st
}

// requireKeyNames makes a directory with the setting 0 or 1 check the names of its files. The
// setting alone does not say that a package uses the directory.
func (f *FS) requireKeyNames(h *fuse.InHeader, ino uint64) fuse.Status {
	v := f.host.View()
	dir := v.Node(ino)
	if dir == nil || ino == rootIno || !v.HasKeyFiles() || f.options.Restrictions.ReadOnly {
		return fuse.OK
	}
	_, hasSetting := dir.Xattr(state.XattrEphemeral)
	_, isDecided := dir.Xattr(state.XattrKeyNames)
	if !hasSetting || isDecided || dir.IsForKeys() {
		return fuse.OK
	}
	return f.tolerateRefusal(f.recordSetting(h, dir, state.XattrKeyNames, "1", xattrCreate), dir, uncheckedNames)
}

const uncheckedNames = "commands must use the escaped names of its keys"

// tolerateRefusal is for a setting that a package can do without. Not every user can record one.
func (f *FS) tolerateRefusal(st fuse.Status, dir *state.Node, consequence string) fuse.Status {
	switch errno := syscall.Errno(st); errno {
	case syscall.EEXIST:
		return fuse.OK
	case syscall.EACCES, syscall.EPERM, syscall.ENOSPC, syscall.EDQUOT:
		f.hostMounts.setUpWarnings.Do(func() {
			f.log.Warn("an application cannot set up its directory, so "+consequence+"; give it a directory of its own",
				"path", f.host.View().Path(dir.Ino), "err", errno)
		})
		return fuse.OK
	}
	return st
}

// hasOnlyEmptyFiles reports whether a directory has no values, subdirectories or symbolic links,
// and is not a semaphore. Key files do not count, because an ephemeral directory keeps them.
func hasOnlyEmptyFiles(v *state.View, dir uint64) bool {
	for _, n := range v.Entries(dir, "") {
		hasValue := len(n.Value) > 0 && !n.IsKeyFile()
		if n.Dir || n.Symlink || hasValue || v.HasSlots(n) {
			return false
		}
	}
	return true
}

// hasFilesOfOthers reports whether another program may rely on a file in the directory. Even an
// empty file can be a marker, or a lock file that a service keeps open on another host. The
// exceptions are key files, and a file that only a hold has used, to pause a key before the
// application's first start.
func (f *FS) hasFilesOfOthers(v *state.View, dir uint64) bool {
	for _, n := range v.Entries(dir, "") {
		if n.IsKeyFile() {
			continue
		}
		wasChanged := n.Generation != 0 || len(n.Xattrs) > 0 || len(n.Links) > 0
		if wasChanged || !hasHold(v, n.Ino) || f.openNodes.IsOpen(n.Ino) {
			return true
		}
	}
	return false
}

func hasHold(v *state.View, ino uint64) bool {
	for lock := range v.PersistentLocks(ino) {
		if lock.IsHold() {
			return true
		}
	}
	return false
}

// recordSetting sets the attribute that says how a directory is used for keys. Normally only its
// owner may do that. A team's directory, which has the set-group-ID bit, often belongs to root. Its
// members may set the attribute too, because they could delete any file in it anyway. The settings
// that delete nothing do not even need that bit.
func (f *FS) recordSetting(h *fuse.InHeader, dir *state.Node, name, value string, flags uint32) fuse.Status {
	c := f.call(h, nil)
	isOwner := h.Uid == 0 || h.Uid == dir.UID
	deletesNothing := value == state.EphemeralKeys || name == state.XattrKeyNames
	isTeamDir := (dir.Perm&syscall.S_ISGID != 0 || (deletesNothing && !isOwner)) && !permission.IsSticky(dir)
	isTeamMember := isTeamDir && f.permissions.MayMakeFilesIn(c, dir)
	switch {
	case isTeamMember:
	case !f.hasXattrPermission(h, dir, permission.Write):
		return fuse.EACCES
	case !isOwner:
		return fuse.EPERM
	default:
		return f.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: *h, Flags: flags}, name, []byte(value))
	}

	c.Origin = nil // the kernel does not know that this OPEN changes the directory
	op := &statepb.SetXattr{Ino: dir.Ino, Name: []byte(name), Value: []byte(value), Create: flags&xattrCreate != 0}
	_, err := f.host.Execute(c, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}})
	return status(err, treeCall)
}
