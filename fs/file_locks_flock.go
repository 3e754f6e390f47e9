package fs

import (
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// flockModes maps each flock(2) operation to two lock modes. Normally, flock(2) takes a lock in the
// first mode. If the descriptor already has a lock from OPEN or an ioctl, flock(2) instead converts
// that lock to the second mode.
var flockModes = map[uint32]struct{ take, convert queue.Mode }{
	syscall.F_RDLCK: {queue.PR, queue.PR},
	syscall.F_WRLCK: {queue.EX, queue.EX},
	syscall.F_UNLCK: {queue.None, queue.NL},
}

// flockRestartWindow is how long a flock(2) that was interrupted by a signal keeps its place in the
// queue. After the signal handler returns, the kernel restarts the call as a new request.
const flockRestartWindow = 50 * time.Millisecond

func (fl *fileLocks) flock(h *handle, cancel <-chan struct{}, in *fuse.LkIn, wait bool) fuse.Status {
	modes, ok := flockModes[in.Lk.Typ]
	if !ok {
		return fuse.EINVAL
	}

	c := fl.call(&in.InHeader, cancel)
	for {
		busy := h.lockTurnstile.TryEnter()
		if busy == nil {
			break
		}
		if in.Lk.Typ == syscall.F_UNLCK && h.lock.Mode() == queue.None {
			return fuse.OK // another thread is still waiting for the lock: nothing to release
		}
		if !wait {
			return fuse.EAGAIN
		}
		if !await.DoneWhileIdle(c, busy) {
			return fuse.EINTR
		}
	}
	defer h.lockTurnstile.Leave()

	fl.writer.endLostLoan(h)
	r := lockd.Request{Ino: h.ino, Mode: modes.take, ResumeWithin: flockRestartWindow}
	if !wait {
		r.Flags, r.ResumeWithin = queue.NoQueue, 0
	}
	if h.hasOwnMode() {
		r.Mode = modes.convert
		err := fl.flockOwnMode(c, h, r)
		if err == nil && in.Lk.Typ == syscall.F_UNLCK {
			err = fl.host.EndPersistence(c, &h.lock)
		}
		return status(err, flockCall)
	}
	return status(fl.flockPlain(c, h, r), flockCall)
}

// checkFlock returns an error if the handle lacks permission to take a new lock with flock(2). In
// the `posix` view, any descriptor of a file may take a shared or exclusive lock, as on other file
// systems.
func (fl *fileLocks) checkFlock(h *handle, mode queue.Mode) error {
	isPosixFile := fl.rules.isWriteThrough && !nodeid.IsLockFile(h.nodeID())
	if isPosixFile && h.mayLockAsReader(mode) && !fl.ephemeral.wouldDeleteReadOnly(h) {
		return nil
	}
	return fl.checkRequest(h, mode, 0)
}

// flockPlain implements the standard flock(2) semantics. Changing from shared to exclusive releases
// the old lock before requesting the new one. The opposite change lets no waiting writer in.
func (fl *fileLocks) flockPlain(c *lockd.Call, h *handle, r lockd.Request) error {
	// Writes made through a memory mapping must be committed while the write lock is still held. If
	// that commit fails, lost records the error.
	//
	// If the lock is lost, this discards them instead. Once the unlock has ended the loss, they would
	// be accepted, and overwrite the next holder's value.
	var lost error
	isEndingWrites := h.lock.Mode().Writes() && !r.Mode.Writes()
	isEndingLoss := r.Mode == queue.None && h.lock.Err() != nil // read last, so that no loss slips between
	if isEndingWrites || isEndingLoss {
		lost = fl.mappings.flushMappedWrites(c, h)
	}
	if r.Mode == queue.None {
		fl.writer.lentLoan(h).endAndAwaitCommit(c)
		h.releaseLock()
	}
	if r.Mode == queue.None || lost != nil {
		return lost
	}

	if err := fl.checkFlock(h, r.Mode); err != nil {
		return err
	}
	switch held := h.lock.Mode(); {
	case fl.host.CheckLock(&h.lock) != nil:
		return lockd.ErrLost // until LOCK_UN, so that the program notices the loss
	case held == r.Mode:
		return nil
	case held.Covers(r.Mode):
		fl.writer.lentLoan(h).endAndAwaitCommit(c)
		err := fl.host.Convert(c, &h.lock, r)
		h.noteGrant()
		fl.notices.dropBlocking(h)
		return err
	case held != queue.None:
		fl.writer.lentLoan(h).endAndAwaitCommit(c)
		fl.host.Release(&h.lock)
		fl.notices.dropBlocking(h)
	}

	err := fl.requestLock(c, &h.lock, r)
	h.noteGrant()
	return err
}

// A program that was written for a local disk opens its lock file for writing, and then makes a
// try-lock, as in `( flock -n 9 || exit 1; job ) 9>FILE`. In the lock view, that open waits for the
// lock, and the job would run as soon as another one has finished. If the open has waited for a
// holder (see lockd.LateGrant), the first exclusive try-lock therefore fails.
//
// The descriptor's lock then drops to NL, because the program believes that it has none. It may
// sleep, or open the file again before it closes this descriptor. Its next attempt asks for the
// lock in the usual way.

// isLockedByPlainOpen reports whether an open of the node for writing takes a lock that the program
// has not asked for.
func (fl *fileLocks) isLockedByPlainOpen(node uint64) bool {
	return fl.mountView == ViewLock && !nodeid.IsAlias(node)
}

// refuseLateTryLock returns lockd.ErrBusy for the first exclusive try-lock after a late grant. The
// caller must hold h.lockTurnstile.
func (fl *fileLocks) refuseLateTryLock(c *lockd.Call, h *handle) error {
	if !fl.host.RefuseLateGrant(&h.lock) {
		return nil
	}
	if err := fl.convert(c, h, lockd.Request{Ino: h.ino, Mode: queue.NL}, false); err != nil {
		return err
	}
	return lockd.ErrBusy
}

// flockOwnMode handles flock(2) on a handle that already has a lock, by converting that lock. The
// caller must hold h.lockTurnstile.
func (fl *fileLocks) flockOwnMode(c *lockd.Call, h *handle, r lockd.Request) error {
	fl.warnOfFlockAfterWrite(h)
	if !fl.host.LateGrantOf(&h.lock).IsLate {
		return fl.convert(c, h, r, false)
	}

	isTryLock := r.Flags&queue.NoQueue != 0
	if isTryLock && r.Mode == queue.EX {
		if err := fl.refuseLateTryLock(c, h); err != nil {
			return err
		}
	}
	err := fl.convert(c, h, r, false)
	if err == nil {
		fl.host.AcceptLateGrant(&h.lock)
	}
	return err
}

// warnOfFlockAfterWrite logs a warning, once per mount, if a program calls flock(2) on a file that
// it has already locked by opening it for writing. Such a program does not expect its open to wait.
func (fl *fileLocks) warnOfFlockAfterWrite(h *handle) {
	isLockedForWriting := h.lock.Mode() == queue.PW && fl.isLockedByPlainOpen(h.nodeID())
	if isLockedForWriting && !fl.hasWarnedOfFlock.Swap(true) {
		fl.log.Warn("a program called flock(2) on a file that it opened for writing, as in `( flock -n 9 ) 9>FILE`; in the lock view the "+
			"open waits for the lock, so -n fails only afterward, and -w has no effect; to wait less, use a mount with the posix view, or lockfs run",
			"path", fl.host.View().Path(h.ino))
	}
}

// prepareRangeAfterOpen precedes a request for a byte range. A try-lock of the whole file, as by
// lockf(3), is refused like flock(2). A later request first takes back the lock that the refusal
// gave up, because the descriptor could not write without it.
func (fl *fileLocks) prepareRangeAfterOpen(c *lockd.Call, h *handle, in *fuse.LkIn, wait bool) error {
	if !fl.host.LateGrantOf(&h.lock).IsLate {
		return nil
	}
	if errno := h.lockTurnstile.Enter(c, !wait); errno != 0 {
		return errno
	}
	defer h.lockTurnstile.Leave()

	isWholeFile := in.Lk.Start == 0 && in.Lk.End >= state.MaxOffset
	if !wait && isWholeFile && in.Lk.Typ == syscall.F_WRLCK {
		if err := fl.refuseLateTryLock(c, h); err != nil {
			return err
		}
	}
	if mode := fl.host.LateGrantOf(&h.lock).RefusedMode; mode != queue.None {
		r := lockd.Request{Ino: h.ino, Mode: mode}
		if !wait {
			r.Flags = queue.NoQueue
		}
		if err := fl.convert(c, h, r, false); err != nil {
			return err
		}
	}
	fl.host.AcceptLateGrant(&h.lock)
	return nil
}
