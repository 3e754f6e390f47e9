package fs

import (
	"context"
	"errors"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// fileLocks requests, converts and releases the lock of a handle. Byte ranges are left to rangeLocks.
type fileLocks struct {
	*core
	ephemeral *ephemeralFiles
	freshness *freshness
	mappings  *mappings
	nameRules *nameRules
	notices   *lockNotices
	unlinked  *unlinkedFiles
	writer    *valueWriter

	hasWarnedOfFlock atomic.Bool
}

// requestLock requests a lock, and retries in two cases:
//
//   - The lock appears busy because the daemon is still handling the previous holder's close (see
//     requestWithRetry).
//   - The file has been unlinked, and can be locked only after the cluster agrees not to discard it
//     (see retryWithRetention).
func (fl *fileLocks) requestLock(c *lockd.Call, l *lockd.Lock, r lockd.Request) error {
	r.NotesLateGrant = r.Opens && fl.isLockedByPlainOpen(l.File.Ino)
	err := fl.unlinked.retryWithRetention(c, r.Ino, func() error {
		return fl.requestWithRetry(c, r.Ino, func() error { return fl.host.Lock(c, l, r) })
	})
	// An application may have claimed the name since checkRequest; see isMisnamedFileFree.
	if err == nil && fl.nameRules.checkKeyFile(r.Ino, l) != 0 {
		_ = fl.host.EndPersistence(c, l) // if this fails, an orphan lock remains, as after any loss
		fl.host.Release(l)
		return syscall.EINVAL
	}
	return err
}

// requestWithRetry runs the request callback, which requests or converts a lock. A program expects
// a lock to be free once the descriptor that held it is closed. However, that descriptor's final
// commit may still be in progress, or another mount may not have read its RELEASE yet. If a
// try-lock finds the lock busy, requestWithRetry therefore waits for such commits and RELEASEs, and
// tries again.
func (fl *fileLocks) requestWithRetry(c *lockd.Call, ino uint64, request func() error) error {
	for retried := false; ; {
		// Sample the pending operations first, so that one that finishes during the request still
		// causes a retry.
		closing := fl.hostMounts.pendingOps.AllDone()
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
		case fl.freshness.awaitOtherMounts(c, ino):
			retried = true
		default:
			select {
			case <-c.Cancel: // the wait for the other mounts was interrupted
				return lockd.ErrInterrupted
			default:
				return err
			}
		}
	}
}

// remainingWait returns what is left of a lock request's timeout. The result keeps the timeout's
// sign, because 0 means no limit and a negative value means a try-lock.
func remainingWait(timeout time.Duration, start time.Time) time.Duration {
	if timeout <= 0 {
		return timeout
	}
	return max(timeout-time.Since(start), time.Nanosecond)
}

// waitWithin applies a lock request's timeout to a wait that precedes the request. The wait
// function must return EINTR when its channel is closed. A timeout that is not positive is ignored.
func waitWithin(timeout time.Duration, cancel <-chan struct{}, wait func(stop <-chan struct{}) fuse.Status) fuse.Status {
	if timeout <= 0 {
		return wait(cancel)
	}
	ctx, stop := context.WithTimeout(context.Background(), timeout)
	defer stop()
	go func() {
		select {
		case <-cancel:
			stop()
		case <-ctx.Done():
		}
	}()

	st := wait(ctx.Done())
	if st == fuse.EINTR && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fuse.Status(syscall.ETIMEDOUT)
	}
	return st
}

// requestMode handles an ioctl lock request on a handle that has no lock, and sets h.ownMode on
// success. The caller must hold h.lockTurnstile.
func (fl *fileLocks) requestMode(c *lockd.Call, h *handle, r lockd.Request, flags ioc.Flags) error {
	err := fl.checkRequest(h, r.Mode, flags)
	r.Ino = h.ino
	if err == syscall.EACCES && fl.isBriefLockForUpdate(c, h, r, flags) {
		err = nil
	}

	switch {
	case err != nil:
	case h.lock.Mode() != queue.None || h.hasOwnMode():
		err = syscall.EINVAL
	case flags&ioc.Adopt != 0:
		err = fl.adoptLock(c, h, r, flags)
	case flags&ioc.Async != 0:
		// If the file has been unlinked, retain it first. LockAsync reports failure too late for a
		// retry.
		fl.unlinked.retain(c, h.ino)
		err = fl.host.LockAsync(c, &h.lock, r)
	default:
		err = fl.requestLock(c, &h.lock, r)
	}

	if err == nil {
		h.setOwnMode(true)
		h.noteGrant()
	}
	return err
}

// checkRequest returns an error if the handle lacks permission for a lock request or conversion. A
// read-only mount refuses persistent locks, adoptions, and locks whose release would delete an
// ephemeral file. An existing lock on a misnamed key can still be adopted, and so released.
func (fl *fileLocks) checkRequest(h *handle, mode queue.Mode, flags ioc.Flags) error {
	switch {
	case fl.options.Restrictions.ReadOnly && flags&(ioc.Persistent|ioc.Adopt) != 0, fl.ephemeral.wouldDeleteReadOnly(h):
		return syscall.EROFS
	case !h.permissions.Includes(permission.ForRequest(mode, flags)):
		return syscall.EACCES
	case !h.permissions.Includes(permission.ForDirectory(mode, flags)) && fl.isDir(h.ino):
		return syscall.EACCES
	case h.lock.Mode() != queue.None && h.lock.Mode().Covers(mode):
		// A holder may always convert to a weaker mode.
	case !h.mayLockAsReader(mode), flags&ioc.AltPR != 0 && !h.mayLockAsReader(queue.PR):
		return syscall.EACCES
	case flags&ioc.Adopt == 0 && fl.nameRules.checkKeyFile(h.ino, &h.lock) != 0:
		return syscall.EINVAL
	}
	return nil
}

// mayLockAsReader reports whether the restrictions on handles without write permission allow a lock
// in the given mode. The user.lockfs.readerlocks attribute can bar such handles from locking at
// all. They can never take a fenced lock, because enforcing a fence can kill a cgroup or reset the
// machine.
func (h *handle) mayLockAsReader(mode queue.Mode) bool {
	return !h.isBarredReader() && (h.permissions.Includes(permission.Write) || h.parts.host.View().FenceOf(h.ino, mode) == state.NoFence)
}

// isBarredReader reports whether the handle is barred from taking any lock. Setting
// user.lockfs.readerlocks to 0 bars every handle without write permission, including handles that
// are already open. A handle that was barred when it was opened stays barred even if the setting is
// changed back.
func (h *handle) isBarredReader() bool {
	if h.permissions.Includes(permission.LocksBarred) {
		return true
	}
	return !h.permissions.Includes(permission.Write) && !h.parts.host.View().AllowsReaderLocks(h.ino)
}

// adoptLock adopts an orphan lock.
func (fl *fileLocks) adoptLock(c *lockd.Call, h *handle, r lockd.Request, flags ioc.Flags) error {
	return fl.host.Adopt(c, &h.lock, lockd.Adoption{
		Request: r, AllowsAnyUser: fl.mayAdoptAny(h, c.UID), ThisHostOnly: flags&ioc.ThisHost != 0, Notify: flags&ioc.Async != 0,
	})
}

// mayAdoptAny reports whether uid may adopt other users' orphan locks, and thereby release them.
// That requires write permission and, in a sticky directory, permission to remove the file.
func (fl *fileLocks) mayAdoptAny(h *handle, uid uint32) bool {
	view := fl.host.View()
	n := view.Node(h.ino)
	if n == nil || !h.permissions.Includes(permission.Write) {
		return false
	}
	dir := view.Node(n.Parent)
	return uid == 0 || !isProtectedByStickyBit(dir, n, uid)
}

// convert changes the mode of the handle's lock. If the new mode does not permit writing, it first
// commits any buffered writes. If async is set, it does not wait for the grant. The caller must
// hold h.lockTurnstile.
func (fl *fileLocks) convert(c *lockd.Call, h *handle, r lockd.Request, async bool) error {
	if err := fl.checkRequest(h, r.Mode, toIocFlags(r.Flags)); err != nil {
		return err
	}
	switch {
	case fl.host.CheckLock(&h.lock) != nil:
		return lockd.ErrLost
	case h.lock.Mode() == queue.None:
		return syscall.EINVAL // an asynchronous request for the lock is still waiting
	}

	// Commit while the write lock is still held, and keep new writes out until the conversion has
	// returned.
	if h.lock.Mode().Writes() && !r.Mode.Writes() {
		if err := fl.mappings.flushMappedWrites(c, h); err != nil {
			return err
		}
		done, errno := fl.writer.commitExclusively(c, h)
		defer done()
		if errno != 0 {
			return commitFailure{errno}
		}
		fl.writer.lentLoan(h).endUnderLock(c)
		if awaitTermEnd := fl.host.EndTerm(&h.lock); awaitTermEnd != nil {
			c.ParkOnce()
			awaitTermEnd() // the holder must not read the value that it is about to lose
		}
	}

	var err error
	if async {
		err = fl.host.ConvertAsync(c, &h.lock, r)
	} else {
		err = fl.requestWithRetry(c, h.ino, func() error { return fl.host.Convert(c, &h.lock, r) })
	}
	h.noteGrant()
	fl.notices.dropBlocking(h)
	return err
}

// releaseLock releases the handle's lock.
func (h *handle) releaseLock() {
	h.parts.scratchFiles.of(h).noteRelease()
	h.parts.ephemeral.releaseAndDelete(h)
	h.parts.notices.dropBlocking(h)
}

// releaseAndDelete releases a handle's lock, which can delete an ephemeral file. In that case, later
// requests for the file wait until the release has been applied.
func (ef *ephemeralFiles) releaseAndDelete(h *handle) {
	v := ef.host.View()
	n := v.Node(h.ino)
	mayDeleteFile := v.IsEphemeral(n) || (v.MayBeEphemeral(n) && n.IsTermValue)
	if h.lock.Mode() == queue.None || !mayDeleteFile {
		ef.host.Release(&h.lock)
		return
	}

	// Register the operations before releasing, so that no request sees the file in between.
	fileDone, dirDone := ef.hostMounts.pendingOps.Start(n.Ino), ef.hostMounts.pendingOps.Start(n.Parent)
	var awaitTermEnd func()
	if n.IsTermValue {
		awaitTermEnd = ef.host.EndTerm(&h.lock)
	}
	ef.host.Release(&h.lock)
	if awaitTermEnd == nil && (ef.mayReleaseLazily(h) || ef.host.IsHeld(n.Ino) || ef.host.HasWaiters(n.Ino)) {
		fileDone()
		dirDone()
		return
	}

	ef.background.Go(func() {
		defer fileDone()
		defer dirDone()
		if awaitTermEnd != nil {
			awaitTermEnd()
		}
		// The barrier is ordered after the commands that Release proposed. If it fails, there is no
		// quorum, and we cannot know whether the file is deleted.
		_, _ = ef.host.Barrier(nil)
	})
}

// commitFailure is the error returned when a conversion or unlock cannot commit the handle's
// buffered writes. The underlying error may be EIO, which flock(2) must never return. flock(2)
// therefore fails with ENOLCK, and the later close(2) returns the underlying error.
type commitFailure struct{ errno syscall.Errno }

func (e commitFailure) Error() string {
	return "cannot commit before the conversion: " + e.errno.Error()
}
