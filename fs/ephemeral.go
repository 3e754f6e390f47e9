package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/stalecall"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A file in an ephemeral directory is deleted when its last lock is released. The deletion goes
// through the log, so it happens shortly after the close(2) or LOCK_UN, yet programs on this host
// must not see the file once that call has returned. The kernel therefore caches no names in such
// directories, and LOOKUP, OPEN, OPENDIR and RMDIR wait for the log. On other hosts, the file
// exists until they apply the entry, as with any change. If the lock was taken with the create
// alias option, the release waits up to 10 ms for the host's next entry; see
// lockd/proposer_lazy_releases.go.

// isEphemeral reports whether a node is a file that is deleted with its last lock.
func isEphemeral(v *state.View, n *state.Node) bool {
	if n == nil || n.Dir {
		return false
	}
	dir := v.Node(n.Parent)
	return dir != nil && dir.Ephemeral
}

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
		use, st = f.chooseUse(v, dir, a.Ephemeral == alias.On)
	}
	if st == fuse.OK && a.Slots != 0 {
		st = f.ensureSlots(h, a)
	}
	if st != fuse.OK {
		return st
	}
	return f.recordUse(h, dir, use)
}

// directoryUse is what the ephemeral= option records about a directory.
type directoryUse uint8

const (
	unchangedUse directoryUse = iota
	valuesUse
	ephemeralUse
	mixedUse // see mixedKeysXattr
)

// chooseUse never changes how a directory treats the files of other programs. For ephemeral=1,
// a directory that is not ephemeral yet
//
//   - becomes ephemeral if nobody uses it,
//   - is accepted as it is if it has only empty files, and
//   - is refused if it has anything else, or is set up to keep values.
func (f *FS) chooseUse(v *state.View, dir *state.Node, wantsEphemeral bool) (directoryUse, fuse.Status) {
	_, isMixed := dir.Xattr(mixedKeysXattr)
	switch {
	case f.rules.hasDomains: // in the dlmfs view, a host's name keeps the file alive
		return unchangedUse, fuse.Status(syscall.EOPNOTSUPP)
	case dir.Ephemeral && !wantsEphemeral:
		return unchangedUse, fuse.Status(syscall.EEXIST)
	case dir.Ephemeral || isMixed:
		return unchangedUse, fuse.OK
	}

	_, hasSetting := dir.Xattr(state.XattrEphemeral)
	keepsValues := hasSetting || dir.Ino == rootIno || !hasOnlyEmptyFiles(v, dir.Ino)
	switch {
	case !wantsEphemeral && (keepsValues || f.options.Restrictions.ReadOnly):
		return unchangedUse, fuse.OK
	case !wantsEphemeral:
		return valuesUse, fuse.OK
	case keepsValues:
		return unchangedUse, fuse.Status(syscall.ENOTEMPTY)
	case f.options.Restrictions.ReadOnly:
		return unchangedUse, readOnlyStatus
	case f.hasFilesOfOthers(v, dir.Ino):
		return mixedUse, fuse.OK
	}
	return ephemeralUse, fuse.OK
}

func (f *FS) recordUse(h *fuse.InHeader, dir *state.Node, use directoryUse) fuse.Status {
	switch use {
	case valuesUse: // best effort: not every user can record the setting
		f.recordSetting(h, dir, state.XattrEphemeral, "0")
	case ephemeralUse:
		return f.recordSetting(h, dir, state.XattrEphemeral, "1")
	case mixedUse:
		if st := f.recordSetting(h, dir, mixedKeysXattr, "1"); st != fuse.OK {
			return st
		}
		f.log.Warn("a directory of keys has other programs' files, so it was not made ephemeral, and key files will pile up; "+
			"give the keys a directory of their own", "path", f.host.View().Path(dir.Ino))
	}
	return fuse.OK
}

// hasOnlyEmptyFiles reports whether a directory has no values, subdirectories or symbolic links,
// and is not a semaphore.
func hasOnlyEmptyFiles(v *state.View, dir uint64) bool {
	for _, n := range v.Entries(dir, "") {
		if n.Dir || n.Symlink || len(n.Value) > 0 || v.HasSlots(n) {
			return false
		}
	}
	return true
}

// hasFilesOfOthers reports whether another program may rely on a file in the directory. Even an
// empty file can be a marker, or a lock file that a service keeps open on another host. The one
// exception is a file that only a hold has used, to pause a key before the application's first
// start.
func (f *FS) hasFilesOfOthers(v *state.View, dir uint64) bool {
	for _, n := range v.Entries(dir, "") {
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
// members may set the attribute too, because they could delete any file in it anyway.
func (f *FS) recordSetting(h *fuse.InHeader, dir *state.Node, name, value string) fuse.Status {
	c := f.call(h, nil)
	isTeamDir := dir.Perm&syscall.S_ISGID != 0 && !permission.IsSticky(dir)
	isTeamMember := isTeamDir && f.permissions.MayMakeFilesIn(c, dir)
	isOwner := h.Uid == 0 || h.Uid == dir.UID
	switch {
	case isTeamMember:
	case !f.hasXattrPermission(h, dir, permission.Write):
		return fuse.EACCES
	case !isOwner:
		return fuse.EPERM
	default:
		return f.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: *h}, name, []byte(value))
	}

	c.Origin = nil // the kernel does not know that this OPEN changes the directory
	op := &statepb.SetXattr{Ino: dir.Ino, Name: []byte(name), Value: []byte(value)}
	_, err := f.host.Execute(c, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}})
	return status(err, treeCall)
}

// isUnlockedEphemeral reports whether n is an ephemeral file that has never been locked, such as
// one created in the posix view. Such a file is deleted when its first lock is released, so callers
// must not lock it unless deleting it is acceptable.
func isUnlockedEphemeral(v *state.View, n *state.Node) bool {
	if !isEphemeral(v, n) {
		return false
	}
	for range v.HostLocks(n.Ino) {
		return false
	}
	for range v.Ranges(n.Ino) {
		return false
	}
	return true
}

// precedesEphemeralFlock reports whether the open(2) flags suggest that the program is about to
// lock an ephemeral file in a separate call, as flock(1) does.
func (f *FS) precedesEphemeralFlock(n *state.Node, flags int) bool {
	v := f.host.View()
	if flags&unix.O_CREAT == 0 || !isEphemeral(v, n) || f.options.Restrictions.ReadOnly {
		return false
	}
	// A program that writes a file in the posix view may not intend to lock it.
	return flags&unix.O_ACCMODE == unix.O_RDONLY || !isUnlockedEphemeral(v, n)
}

// pinForFlock keeps an ephemeral file alive between an open with O_CREAT and the handle's first
// lock. It returns false if the file has already been deleted. Without the pin, another process
// could release the file's last lock during that time, which would delete the file.
func (h *handle) pinForFlock(c *lockd.Call, in *fuse.OpenIn) bool {
	n := h.currentNode()
	if n == nil || !isEphemeral(h.fs.host.View(), n) || h.isBarredReader() {
		return true
	}
	c.ParkOnce()
	if flags, _ := process.OpenFlags(in.Pid); !h.fs.precedesEphemeralFlock(n, int(flags)) {
		return true
	}
	kept, exists := stalecall.Pin(h.fs.host, c, h.ino)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ensureWork().pinnedFile = kept
	return exists
}

func (h *handle) releasePinnedFile() {
	var kept *stalecall.PinnedFile
	h.mu.Lock()
	if h.work != nil {
		kept, h.work.pinnedFile = h.work.pinnedFile, nil
	}
	h.mu.Unlock()
	if kept != nil {
		kept.Release()
	}
}

// wouldDeleteReadOnly reports whether the mount is read-only and a lock would cause the handle's
// file to be deleted. An ephemeral file that has never been locked is deleted when its first lock
// is released.
func (h *handle) wouldDeleteReadOnly() bool {
	if !h.fs.options.Restrictions.ReadOnly {
		return false
	}
	v := h.fs.host.View()
	return isUnlockedEphemeral(v, v.Node(h.ino))
}

// awaitEphemeral waits for pending lock releases that could delete the named ephemeral file. An
// empty name stands for all files in the directory.
func (f *FS) awaitEphemeral(h *fuse.InHeader, cancel <-chan struct{}, dir uint64, name string) fuse.Status {
	ino := f.findEphemeral(dir, name)
	switch {
	case ino == 0:
		return fuse.OK
	case !f.host.AwaitLazyReleases(f.call(h, cancel), ino):
		return fuse.EINTR
	}
	return f.await(h, cancel, f.hostMounts.pendingOps.DoneOf(ino))
}

// findEphemeral returns the inode number of the named entry in an ephemeral directory, or of the
// directory itself if name is empty. It returns 0 if the entry is missing or dir is not ephemeral.
func (f *FS) findEphemeral(dir uint64, name string) uint64 {
	v := f.host.View()
	n := v.Node(dir)
	if n == nil || !n.Ephemeral {
		return 0
	}
	if name != "" {
		n = v.Lookup(dir, name)
	}
	if n == nil {
		return 0
	}
	return n.Ino
}
