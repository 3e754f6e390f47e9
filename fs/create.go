package fs

import (
	"cmp"
	"errors"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/stalecall"
	"github.com/lockfs/lockfs/fs/ioc"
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

// An aliasTarget identifies a file by directory and name, because the file may not exist yet. It is
// used for aliases that have the create option.
type aliasTarget struct {
	dir  uint64
	name string
	// uid keeps users from sharing an inode, and with it the kernel's cached pages. Otherwise a
	// user could read data from another file that has had this name, without permission to read
	// that file.
	uid uint32
}

// maxTryLockAttempts limits how often a try-lock starts over because its file was deleted. A few
// attempts are normal for a distant host; see lockd/internal/keys.
const maxTryLockAttempts = 6

// fileCreator finds or creates the file of such an alias.
type fileCreator struct {
	*core
	dlmfs      *dlmfsView
	emptyFiles *emptyFiles
	ephemeral  *ephemeralFiles
	nameRules  *nameRules
}

// lookupCreatingAlias handles the LOOKUP of an alias with the create option. It treats a file that
// is being deleted as missing. Waiting for the deletion is left to OPEN, which has a timeout.
func (rs *nameResolver) lookupCreatingAlias(h *fuse.InHeader, name string, node aliasNode, out *fuse.EntryOut) fuse.Status {
	ino := rs.ephemeral.find(node.target.dir, node.target.name)
	isBeingDeleted := ino != 0 && rs.hostMounts.pendingOps.DoneOf(ino) != nil && !rs.host.IsHeld(ino)
	if n := rs.creator.findTarget(h, node.target); n != nil && !n.Symlink && !isBeingDeleted {
		node.node = n.Ino | lockBitOf(n)
	}
	return rs.replyAlias(h, name, node, out)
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

// fillPlaceholderAttr fills attr for an alias whose file does not exist yet. The permission bits
// allow everyone to read and write, so that the kernel forwards every user's OPEN to the daemon.
// The owner is the directory's owner, because fs.protected_regular would refuse O_CREAT on anybody
// else's file in a sticky directory.
func (at *attributes) fillPlaceholderAttr(attr *fuse.Attr, dir *state.Node) {
	at.fillAttr(attr, dir.Ino, dir)
	attr.Mode = syscall.S_IFREG | 0o666
}

// openCreatingAlias handles the OPEN of an alias with the create option. If the file is deleted
// before the lock is granted, it starts over. This is not a busy loop, because each deletion means
// that another process has held and released the lock. A try-lock eventually reports that as busy.
func (fo *fileOpener) openCreatingAlias(cancel <-chan struct{}, in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	start := time.Now()
	isTryLock := a.Wait < 0 || in.Flags&syscall.O_NONBLOCK != 0
	var staleIno uint64
	for attempt := 1; ; attempt++ {
		o := a.openRequest()
		isBlocking := !isTryLock && a.Flags&ioc.Async == 0
		timeout := creationTimeout(remainingWait(a.Wait, start), isBlocking)
		ino, isNew, errno := fo.creator.findOrCreate(fo.call(&in.InHeader, cancel), in, a, timeout)
		switch {
		case errno != 0:
			return fuse.Status(errno)
		case ino == staleIno: // the last ESTALE was not caused by a deletion
			return fuse.Status(syscall.ESTALE)
		case isNew:
			o.kernelChecked = permission.All // as with O_CREAT, the creator has full access
		}

		o.ino, o.wait = ino, remainingWait(a.Wait, start)
		st := fo.openFile(cancel, in, o, out)
		if st != fuse.Status(syscall.ESTALE) {
			if st != fuse.OK && isNew {
				fo.ephemeral.deleteIfUnlocked(ino)
			}
			return st
		}

		fo.staleCalls.RemoveAndRelease(in.Pid) // we retry here, so the kernel won't
		staleIno = ino
		if isTryLock && attempt == maxTryLockAttempts {
			return fuse.Status(fo.rules.busyErrno)
		}
	}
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

	op := &statepb.Make{Parent: t.dir, Name: []byte(t.name), Perm: permission.NewFilePerm(dir, c.PID) | state.KeyHint, Lock: true}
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

// keepsFileIn reports whether the alias asks for an ordinary file in dir. An ephemeral directory
// would delete such a file despite its value, so there it gets a key file.
func (a aliasNode) keepsFileIn(dir *state.Node) bool { return a.Key == alias.KeptKey && !dir.Ephemeral }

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

// checkCreation returns the error that creating the file with MKNOD would produce, including the
// checks that the kernel would have made first.
func (nr *nameRules) checkCreation(c *lockd.Call, dir *state.Node, name string) syscall.Errno {
	locks := 1
	if nr.rules.hasDomains {
		locks++ // in the dlmfs view, the name needs a lock too
	}
	if errno := cmp.Or(nr.checkName(dir.Ino, name), nr.rules.checkNewName(name, false, dir.Ino == rootIno)); errno != 0 {
		return errno
	}
	if errno := nr.checkKeyName(dir.Ino, name); errno != 0 {
		return errno
	}
	switch {
	case nr.options.Restrictions.ReadOnly:
		return syscall.EROFS
	case !nr.permissions.MayMakeFilesIn(c, dir):
		return syscall.EACCES
	case !nr.host.HasCapacityForLocks(c.UID, locks):
		return syscall.ENOLCK
	}
	return errno(nr.host.Memory().Check(c.UID, fileBytes), lockCall)
}

// deleteIfUnlocked deletes an ephemeral file after the lock request for which it was created
// has failed. This is needed if another host had locked a directory above the file: the file was
// then created without a host lock, so no release would ever delete it. The function takes and
// releases an NL lock, which deletes the file unless somebody else is using it by then.
// Requests that fail after the OPEN has returned are left to lockd/internal/keys.
func (ef *ephemeralFiles) deleteIfUnlocked(ino uint64) {
	if v := ef.host.View(); !isUnlockedEphemeral(v, v.Node(ino)) {
		return
	}
	done := ef.hostMounts.pendingOps.Start(ino)
	ef.background.Go(func() {
		defer done()
		if kept, _ := stalecall.Pin(ef.host, nil, ino); kept != nil {
			kept.Release()
		}
	})
}

// bindAlias points an alias's inode at the file that h has just opened through it. The former
// parameter is the alias's file at the start of the OPEN, or 0 if it had none. bindAlias does
// nothing if that file is unchanged, or if h was not opened through an alias.
func (fo *fileOpener) bindAlias(h *handle, former uint64) {
	id := h.nodeID()
	if !nodeid.IsAlias(id) || h.isOfChannel() {
		return
	}
	file := fo.fileOf(h.ino)
	if file == former {
		return
	}
	if a, ok := fo.aliases.Get(id); ok {
		a.node = file
		fo.aliases.Replace(id, a)
	}
	// From here on, commits to the file invalidate the alias too. Earlier commits did not, so the
	// size that the kernel has cached for the alias may be wrong.
	n := h.currentNode()
	hasValue := n != nil && len(n.Value) > 0
	if former != 0 || hasValue {
		fo.sizes.refreshSize(h)
	}
}

// mayReleaseLazily reports whether a release that has just started may be left to complete lazily.
// If so, later lookups need not wait for the cluster to apply it. Only files opened with the create
// option qualify.
func (ef *ephemeralFiles) mayReleaseLazily(h *handle) bool {
	a, _ := ef.aliases.Get(h.nodeID())
	return (a.Create || h.isOfChannel()) && ef.host.IsReleasingLazily(h.ino)
}
