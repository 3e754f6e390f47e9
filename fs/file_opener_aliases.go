package fs

import (
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// openAlias handles the OPEN of an alias of kind alias.Lock.
func (fo *fileOpener) openAlias(cancel <-chan struct{}, in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	if a.Create {
		return fo.openCreatingAlias(cancel, in, a, out)
	}
	if a.IsForKeys || a.Slots != 0 {
		if st := fo.xattrs.setUpDirectory(&in.InHeader, a); st != fuse.OK {
			return st
		}
	}
	return fo.openFile(cancel, in, a.openRequest(), out)
}

// maxTryLockAttempts limits how often a try-lock starts over because its file was deleted. A few
// attempts are normal for a distant host; see lockd/internal/keys.
const maxTryLockAttempts = 6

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

// borrowOwnLock makes h, which is being opened, a borrower of the calling process's lock.
func (fo *fileOpener) borrowOwnLock(c *lockd.Call, h *handle, o openRequest, try bool) syscall.Errno {
	if !h.permissions.Includes(permission.Write) {
		return syscall.EACCES
	}
	c.ParkOnce() // findLender may read from /proc
	lender, errno := fo.finder.findLender(c, o)
	if errno != 0 {
		return errno
	}

	if errno := lender.lockTurnstile.Enter(c, try); errno != 0 {
		return errno
	}
	defer lender.lockTurnstile.Leave()
	switch mode := lender.lock.Mode(); {
	case fo.host.CheckLock(&lender.lock) != nil:
		return syscall.EIO
	case mode == queue.None:
		return syscall.ENOLCK
	case !mode.Writes():
		return syscall.EACCES
	case fo.writer.lentLoan(lender) != nil:
		return syscall.EBUSY
	}

	h.holderPID = fo.host.ProcessOf(&h.lock, c.PID)
	fo.writer.lendTo(lender, h)

	// RELEASE cannot wait for the turnstile. It removes the lender from the table before it looks for
	// a loan, so either it has seen this loan, or the lender is missing here.
	if !slices.Contains(fo.handles.ofResource(h.ino), lender) {
		return syscall.ENOLCK
	}
	return 0
}

// requestWithoutWaiting is like open, for a background open.
func (fo *fileOpener) requestWithoutWaiting(c *lockd.Call, h *handle, o openRequest, isTryLock bool) error {
	isBusy := fo.hostMounts.pendingOps.DoneOf(h.ino) != nil
	n := h.currentNode()
	switch {
	case isBusy || n == nil || n.IsUnlinked():
		return state.NotFound
	case n.Symlink:
		return state.IsSymlink
	}

	fo.setPermissions(c, h, n, o.kernelChecked)
	if err := fo.locks.checkRequest(h, o.mode, o.flags); err != nil {
		return err
	}
	if err := fo.locks.requestAsync(c, h, o.lockRequest(isTryLock)); err != nil {
		return err
	}
	if fo.hasMissedFile(h) {
		return state.NotFound
	}
	if o.grace != 0 {
		return fo.locks.setGrace(h, o.grace)
	}
	return nil
}

// hasMissedFile reports whether a request came just after the release that deletes its file. The
// open must then start over while it still has its turn, or later opens would overtake it. A check
// before the request would not do, because the release could come in between.
func (fo *fileOpener) hasMissedFile(h *handle) bool {
	if h.lock.Mode() != queue.None {
		return false
	}
	isReleasing := fo.host.IsReleasingLazily(h.ino) // for a directory: one of its files
	n := h.currentNode()
	return n == nil || (isReleasing && !n.Dir)
}
