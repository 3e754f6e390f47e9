package fs

import (
	"cmp"
	"errors"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file implements the create alias option, as in KEY@ex,create.
//
// The kernel locks a directory during MKNOD, so with O_CREAT each host can create only one file per
// directory per commit. An alias with the create option creates its file in OPEN instead, which
// runs concurrently. Its LOOKUP always succeeds and creates nothing.
//
// Such an alias refers to a name rather than a file: an ephemeral file can be deleted
// and recreated several times during one open(2). The kernel may therefore have checked the
// permissions of a different file, or of a placeholder, so OPEN does not rely on that check. After
// a successful OPEN, the alias's inode refers to the file that was locked.

// fileCreator finds or creates the file of an alias with the create option.
type fileCreator struct {
	*core
	dlmfs      *dlmfsView
	emptyFiles *emptyFiles
	ephemeral  *ephemeralFiles
	nameRules  *nameRules
}

// findTarget looks up t's name in t's directory, and returns nil if this mount has no such file. An
// ephemeral file that this host is releasing lazily counts as already deleted. This lets OPEN
// create a new file in the same log entry that deletes the old one.
func (fc *fileCreator) findTarget(h *fuse.InHeader, t aliasTarget) *state.Node {
	if fc.rules.hasDomains && !fc.dlmfs.acquireName(h, t.dir, t.name) {
		return nil
	}
	v := fc.host.View()
	n := v.Lookup(t.dir, t.name)
	if v.IsEphemeral(n) && fc.host.IsReleasingLazily(n.Ino) {
		return nil
	}
	return n
}

// findOrCreate returns the inode number of an alias's file, creating it if necessary. The file may
// already have been deleted again by the time it returns.
func (fc *fileCreator) findOrCreate(c *lockd.Call, in *fuse.OpenIn, a aliasNode, timeout time.Duration) (ino uint64, isNew bool, _ syscall.Errno) {
	v, t := fc.host.View(), a.target
	dir := v.Node(t.dir)
	switch {
	case dir == nil:
		return 0, false, syscall.ENOENT
	case !fc.permissions.MaySearch(c, dir): // reopening through /proc/self/fd skips the path walk
		return 0, false, syscall.EACCES
	case fc.isLockName(t.name): // only a channel names a directory's lock file this way
		return dir.Ino, false, 0
	}
	if errno := fc.nameRules.checkMisnamedFile(c, a); errno != 0 {
		return 0, false, errno
	}

	if n := fc.findTarget(&in.InHeader, t); n != nil {
		shouldReserve := v.MayBeEphemeral(n) && fc.host.ShouldReserveKey(t.dir, t.name)
		needsMake := shouldReserve || (a.keepsFileIn(dir) && n.IsKeyFile())
		if !needsMake || fc.nameRules.checkCreation(c, dir, t.name) != 0 {
			return n.Ino, false, 0
		}
	}
	if errno := fc.nameRules.checkCreation(c, dir, t.name); errno != 0 {
		return 0, false, errno
	}

	op := &statepb.Make{Parent: t.dir, Name: []byte(t.name), Perm: permission.NewFilePerm(dir, c) | state.KeyHint, Lock: true}
	op.Uid, op.Gid = permission.NewFileOwner(dir, c)
	if a.Key != alias.NoKey {
		op.KeepsFile = a.keepsFileIn(dir)
		op.KeyFile = !op.KeepsFile
	}
	res, err := fc.host.MakeForLock(c, op, timeout)
	switch {
	case errors.Is(err, state.NotFound):
		return 0, false, syscall.ENOENT
	case err != nil && !errors.Is(err, state.Exists):
		return 0, false, errno(err, lockCall)
	case err == nil:
		fc.emptyFiles.noteCreation(res.Ino)
	}

	if errno := fc.nameRules.checkMisnamedFile(c, a); errno != 0 { // it may have been created meanwhile
		fc.ephemeral.deleteIfUnlocked(res.Ino)
		return 0, false, errno
	}

	if n := fc.node(res.Ino); fc.rules.hasDomains && n != nil {
		if err != nil && !fc.nameRules.mayOpenExisting(&in.InHeader, n) {
			return 0, false, syscall.EACCES
		}
		fc.hostMounts.dlmfsNames.Acquire(c, n.Ino, true)
	}
	return res.Ino, err == nil, 0
}

// creationTimeout returns the timeout for lockd.Host.MakeForLock when an open creates its file
// through an alias. The alias's wait= option takes precedence. Without that option, a blocking open
// waits indefinitely during an outage, as it would for the lock of an existing file. A non-blocking
// open gets 0, which selects the normal timeout for operations.
func creationTimeout(wait time.Duration, isBlocking bool) time.Duration {
	if isBlocking {
		return cmp.Or(wait, lockd.Forever)
	}
	return max(wait, 0)
}
