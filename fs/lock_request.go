package fs

import (
	"errors"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// requestLock requests a lock, with the retries of requestWithRetry and retryAsKeeper.
func (f *FS) requestLock(c *lockd.Call, l *lockd.Lock, r lockd.Request) error {
	return f.retryWithRetention(c, r.Ino, func() error {
		return f.requestWithRetry(c, r.Ino, func() error { return f.host.Lock(c, l, r) })
	})
}

// requestWithRetry calls request, which requests or converts a lock. To the caller a lock is free
// once its descriptor is closed. But the last commit of that descriptor may be in progress, or
// another mount may not have read its RELEASE yet. So a try that finds the lock busy waits for
// these and tries again.
func (f *FS) requestWithRetry(c *lockd.Call, ino uint64, request func() error) error {
	for retried := false; ; {
		closing := f.hostMounts.pendingOps.AllDone()
		err := request()
		c.Proceed()
		switch {
		case !errors.Is(err, lockd.ErrBusy):
			return err
		case closing != nil:
			if !await.Done(c, closing) {
				return lockd.ErrInterrupted
			}
		case retried:
			return err
		case f.awaitOtherMounts(c, ino):
			retried = true
		default:
			select {
			case <-c.Cancel: // an interrupt ended the wait for the other mounts
				return lockd.ErrInterrupted
			default:
				return err
			}
		}
	}
}

// requestMode takes a lock through a handle without one, and makes the mode the handle's own. It
// serves ioctl(2). The caller has the handle's lockTurn.
func (h *handle) requestMode(c *lockd.Call, r lockd.Request, flags ioc.Flags) error {
	err := h.checkRequest(r.Mode, flags)
	r.Ino = h.ino
	if err == syscall.EACCES && h.isBriefLockForUpdate(c, r, flags) {
		err = nil
	}
	switch {
	case err != nil:
	case h.lock.Mode() != queue.None || h.hasOwnMode():
		err = syscall.EINVAL
	case flags&ioc.Adopt != 0:
		err = h.adoptLock(c, r, flags)
	case flags&ioc.Async != 0:
		// if it was removed; the answer to LockAsync would come too late for that
		h.fs.retainUnlinkedFile(c, h.ino)
		err = h.fs.host.LockAsync(c, &h.lock, r)
	default:
		err = h.fs.requestLock(c, &h.lock, r)
	}
	if err == nil {
		h.setOwnMode(true)
		h.noteGrant()
	}
	return err
}

// checkRequest returns the error if the handle has no permission for a request or conversion. A
// read-only mount refuses the requests whose effect outlasts their process.
func (h *handle) checkRequest(mode queue.Mode, flags ioc.Flags) error {
	switch {
	case h.fs.options.Restrictions.ReadOnly && flags&(ioc.Persistent|ioc.Adopt) != 0, h.wouldDeleteReadOnly():
		return syscall.EROFS
	case !h.permissions.Includes(permission.ForRequest(mode, flags)):
		return syscall.EACCES
	case h.lock.Mode() != queue.None && h.lock.Mode().Covers(mode):
		// a holder may always convert to a weaker mode
	case !h.mayLockAsReader(mode), flags&ioc.AltPR != 0 && !h.mayLockAsReader(queue.PR):
		return syscall.EACCES
	}
	return nil
}

// mayLockAsReader reports whether a lock that needs no write permission as such may be taken. A
// fenced one does need it: the end of its holder can kill a cgroup, or reset the machine.
func (h *handle) mayLockAsReader(mode queue.Mode) bool {
	return !h.isBarredReader() && (h.permissions.Includes(permission.Write) || h.fs.host.View().FenceOf(h.ino, mode) == state.NoFence)
}

// isBarredReader reports whether the handle may not lock at all: it has no write permission, and an
// owner has turned the locks of readers off. That counts also for files that are open already, and
// lasts until the close for those that were opened then.
func (h *handle) isBarredReader() bool {
	return h.permissions.Includes(permission.LocksBarred) || !h.permissions.Includes(permission.Write) && !h.fs.host.View().AllowsReaderLocks(h.ino)
}

// adoptLock takes over an orphan lock.
func (h *handle) adoptLock(c *lockd.Call, r lockd.Request, flags ioc.Flags) error {
	return h.fs.host.Adopt(c, &h.lock, lockd.Adoption{
		Request: r, AllowsAnyUser: h.mayAdoptAny(c.UID), ThisHostOnly: flags&ioc.ThisHost != 0, Notify: flags&ioc.Async != 0,
	})
}

// mayAdoptAny reports whether a user may adopt the orphan locks of other users, and so end them.
// That needs write permission. In a sticky directory the user must also be one that may remove the
// file.
func (h *handle) mayAdoptAny(uid uint32) bool {
	view := h.fs.host.View()
	n := view.Node(h.ino)
	if n == nil || !h.permissions.Includes(permission.Write) {
		return false
	}
	dir := view.Node(n.Parent)
	return !permission.IsSticky(dir) || uid == 0 || uid == n.UID || uid == dir.UID
}

// convert changes the mode of the handle's lock. If the new mode does not permit writing, it first
// commits what was written. The caller has the handle's lockTurn. With async it does not wait for
// the grant.
func (h *handle) convert(c *lockd.Call, r lockd.Request, async bool) error {
	if err := h.checkRequest(r.Mode, toIocFlags(r.Flags)); err != nil {
		return err
	}
	switch {
	case h.fs.host.CheckLock(&h.lock) != nil:
		return lockd.ErrLost
	case h.lock.Mode() == queue.None:
		return syscall.EINVAL // an asynchronous request for the lock still waits
	}
	if h.lock.Mode().Writes() && !r.Mode.Writes() {
		if err := h.flushMappedWrites(c); err != nil {
			return err
		}
		done, errno := h.commitExclusively(c)
		defer done()
		if errno != 0 {
			return commitFailure{errno}
		}
	}
	var err error
	if async {
		err = h.fs.host.ConvertAsync(c, &h.lock, r)
	} else {
		err = h.fs.requestWithRetry(c, h.ino, func() error { return h.fs.host.Convert(c, &h.lock, r) })
	}
	h.noteGrant()
	h.dropBlockingNotices()
	return err
}

// releaseLock releases the handle's lock. If that can delete an ephemeral file, later requests for
// the file wait until the log has decided: see ephemeral.go.
func (h *handle) releaseLock() {
	defer h.dropBlockingNotices()
	f := h.fs
	v := f.host.View()
	n := v.Node(h.ino)
	if h.lock.Mode() == queue.None || !isEphemeral(v, n) {
		f.host.Release(&h.lock)
		return
	}
	fileDone, dirDone := f.hostMounts.pendingOps.Start(n.Ino), f.hostMounts.pendingOps.Start(n.Parent)
	f.host.Release(&h.lock)
	if h.mayReleaseLazily() || f.host.IsHeld(n.Ino) || f.host.HasWaiters(n.Ino) {
		fileDone()
		dirDone()
		return
	}
	f.background.Go(func() {
		defer fileDone()
		defer dirDone()
		// The barrier comes after the commands of Release. If it fails there is no quorum, and the
		// file's fate is unknown.
		_, _ = f.host.Barrier(nil)
	})
}

// commitFailure is the error of a conversion whose commit failed. For flock(2) it becomes ENOLCK,
// since flock(2) must never return EIO; the close then returns the true error.
type commitFailure struct{ errno syscall.Errno }

func (e commitFailure) Error() string {
	return "cannot commit before the conversion: " + e.errno.Error()
}
