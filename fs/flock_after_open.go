package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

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
