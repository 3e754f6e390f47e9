package fs

import (
	"context"
	"errors"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// fileLocks requests, converts and releases the lock of a handle. Byte ranges are left to
// rangeLocks.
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

// commitFailure is the error returned when a conversion or unlock cannot commit the handle's
// buffered writes. The underlying error may be EIO, which flock(2) must never return. flock(2)
// therefore fails with ENOLCK, and the later close(2) returns the underlying error.
type commitFailure struct{ errno syscall.Errno }

func (e commitFailure) Error() string {
	return "cannot commit before the conversion: " + e.errno.Error()
}

// requestAsync requests the lock for an OPEN that does not wait for the outcome.
func (fl *fileLocks) requestAsync(c *lockd.Call, h *handle, r lockd.Request) error {
	if r.Flags&queue.NoQueue != 0 {
		// The request cannot be repeated as in requestWithRetry, so let earlier closes finish first.
		fl.freshness.awaitOtherMounts(c, r.Ino)
	}
	r.Opens = false
	return fl.host.LockAsync(c, &h.lock, r)
}

// requestWithFeed requests a lock whose outcome is reported by a feed. Not even a try-lock waits for
// its outcome, which takes a second if the holder's host is silent.
func (fl *fileLocks) requestWithFeed(c *lockd.Call, h *handle, r lockd.Request, o openRequest) syscall.Errno {
	if fl.notices.joinFeed(h, o.feedID, o.tag, o.reportsBlocking) == nil {
		return syscall.ENXIO
	}
	return errno(fl.requestAsync(c, h, r), lockCall)
}

// isBriefLockForUpdate reports whether to allow an EX lock on another user's sticky directory. Such
// a lock is normally forbidden, but CmdUpdate requires it. The request must have a short TTL, and
// the caller must be allowed to create files in the directory, and to lock it as a reader.
func (fl *fileLocks) isBriefLockForUpdate(c *lockd.Call, h *handle, r lockd.Request, flags ioc.Flags) bool {
	v := fl.host.View()
	dir := v.Node(h.ino)
	isPlainEX := r.Mode == queue.EX && flags&^(ioc.NoQueue|ioc.Async) == 0
	isBrief := r.TTL > 0 && r.TTL <= ioc.UpdateTTL
	if !isPlainEX || !isBrief || !permission.IsSticky(dir) {
		return false
	}
	if fl.checkRequest(h, queue.CR, 0) != nil {
		return false
	}
	return v.FenceOf(h.ino, queue.EX) == state.NoFence && fl.permissions.MayMakeFilesIn(c, dir)
}

func (fl *fileLocks) changeByAlias(c *lockd.Call, h *handle, a aliasNode) syscall.Errno {
	if errno := h.lockTurnstile.Enter(c, false); errno != 0 {
		return errno
	}
	defer h.lockTurnstile.Leave()

	if a.Kind == alias.Convert {
		return fl.startFeedConversion(c, h, a)
	}
	if fl.notices.latestFeedConversion(h).isWaiting && fl.host.Cancel(&h.lock) {
		h.Notice(notice.Notice{Kind: notice.Failed, Mode: h.lock.Mode(), Err: syscall.ECANCELED})
	}
	return 0
}

// startFeedConversion is like ioctlConvert, for an alias. The caller must hold h.lockTurnstile.
func (fl *fileLocks) startFeedConversion(c *lockd.Call, h *handle, a aliasNode) syscall.Errno {
	previous := fl.notices.latestFeedConversion(h)
	if previous.isWaiting && !h.isLost(0) {
		return syscall.EBUSY
	}

	r := a.openRequest().lockRequest(false)
	r.Opens = false
	fl.writer.endLostLoan(h)
	fl.notices.dropBlocking(h) // those from before the previous conversion
	fl.notices.setFeedConversion(h, feedConversion{id: a.Conversion, isWaiting: true})
	err := fl.convert(c, h, r, true)
	if err == nil {
		fl.writer.setInvalidatesAtClose(h, a.Flags&ioc.IvClose != 0)
		return 0
	}

	fl.notices.setFeedConversion(h, previous)
	if failed, isCommitFailure := errors.AsType[commitFailure](err); isCommitFailure {
		return failed.errno
	}
	return errno(err, lockCall)
}
