package fs

import (
	"errors"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file commits values. A write buffer is committed atomically: on FLUSH or RELEASE,
// on FSYNC, before a conversion to a mode that does not permit writing, and when
// an ioctl sets a value. In a write-through mount view, each write is committed immediately.

// commit commits the buffered writes, if any, and waits for the result. It also returns the error of
// an earlier failure that close(2) has yet to report.
func (vw *valueWriter) commit(c *lockd.Call, h *handle) syscall.Errno {
	done, errno := vw.commitExclusively(c, h)
	done()
	return errno
}

// commitExclusively is like commit, but also blocks all writes and commits on the handle until the
// returned function is called. This lets the caller convert the lock to a read mode without a write
// slipping in between. The caller must call the function even after an error.
func (vw *valueWriter) commitExclusively(c *lockd.Call, h *handle) (done func(), errno syscall.Errno) {
	vw.lockAfterCommit(c, h)
	defer h.mu.Unlock()
	w := h.ensureWork()
	done = vw.startCommit(h)

	w.lent.reportFailure()
	buffer := &w.writeBuffer
	if buffer.State() == writebuffer.Failed {
		return done, buffer.Failure()
	}
	if !buffer.IsPending() {
		return done, 0
	}

	errno = vw.proposeCommit(c, h, func(current writebuffer.Version) *statepb.Commit {
		if !buffer.IsPending() { // another thread's write has been refused
			return nil
		}
		return buffer.Command(h.ino, current)
	})
	if errno != 0 {
		buffer.Fail(errno)
		vw.settleBuffer(h)
		return done, errno
	}

	buffer.NoteCommit()
	if marked := vw.settleBuffer(h); marked != nil { // a helper was killed
		h.mu.Unlock()
		awaitMark(c, marked)
		h.mu.Lock()
	}
	return done, 0
}

// startCommit keeps other writes and commits out until the returned function is called. The caller
// must hold h.mu, from lockAfterCommit, and must release it before calling that function.
func (vw *valueWriter) startCommit(h *handle) (done func()) {
	w := h.ensureWork()
	over := make(chan struct{})
	w.commitDoneCh = over
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		w.commitDoneCh = nil
		close(over)
	}
}

// commitBuilder returns the command that replaces the given version, or nil if that version must
// not be replaced. It runs with handle.mu held.
type commitBuilder func(current writebuffer.Version) *statepb.Commit

// proposeCommit sends a commit to the log under the lock that h holds or borrows, and waits for it.
// The caller must hold h.mu, which is released during the wait, and must have called startCommit.
func (vw *valueWriter) proposeCommit(c *lockd.Call, h *handle, build commitBuilder) syscall.Errno {
	l := h.work.borrowed
	h.mu.Unlock()
	var err error
	if l == nil {
		err = vw.commitWithRetries(c, h, &h.lock, lockd.OwnWrites, build)
	} else {
		err = l.commit(c, build)
	}
	h.mu.Lock()

	h.endVersion()
	if err != nil {
		return commitErrno(err)
	}
	return 0
}

// commitWithRetries repeats a commit if the file's generation rises while the commit is on its way.
// Links, renames and writes in the posix view can cause that, because they need no lock.
func (vw *valueWriter) commitWithRetries(c *lockd.Call, h *handle, lock *lockd.Lock, finishes lockd.UnfinishedWork, build commitBuilder) error {
	for range maxRetries {
		if err := vw.host.CheckLock(lock); err != nil {
			return err
		}
		n := h.currentNode()
		if n == nil {
			break
		}
		h.mu.Lock()
		op := build(versionOf(n))
		h.mu.Unlock()
		if op == nil {
			break
		}

		err := vw.host.CommitWrites(c, lock, op, finishes)
		if op.GetAppend() != nil {
			vw.sizes.refreshSize(h) // the append did not land where the kernel expected
		}
		if !errors.Is(err, state.Stale) {
			return err
		}
		if now := h.currentNode(); now != nil && now.Generation == n.Generation {
			break
		}
	}
	return state.Stale
}

// lockAfterCommit waits until no commit is in progress, and returns with h.mu held. It cannot be
// interrupted, but no commit outlasts the lease.
func (vw *valueWriter) lockAfterCommit(c *lockd.Call, h *handle) {
	for {
		h.mu.Lock()
		committing := h.writes().commitDone()
		if committing == nil {
			return
		}
		h.mu.Unlock()
		c.ParkOnce()
		<-committing
	}
}

// commitErrno maps the error of a failed commit to an errno. Anything other than a size limit or a
// stale file becomes EIO.
func commitErrno(err error) syscall.Errno {
	if e := errno(err, treeCall); e == syscall.ENOSPC || e == syscall.EDQUOT || e == syscall.EFBIG || e == syscall.ESTALE {
		return e
	}
	return syscall.EIO
}

// unreportedFailure returns the error that close(2) has yet to report. It must follow a commit.
func (vw *valueWriter) unreportedFailure(h *handle) syscall.Errno {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.work.writeBuffer.Failure()
}

// replaceValue commits a complete new value on behalf of an ioctl, replacing any buffered writes.
// If it fails, the caller is told, and the buffered writes stay.
func (vw *valueWriter) replaceValue(c *lockd.Call, h *handle, value []byte) syscall.Errno {
	if errno := vw.dropSetIDBits(c, h.ino); errno != 0 {
		return errno
	}
	if vw.rules.isWriteThrough && !h.hasOwnMode() {
		return errno(vw.commitUnbuffered(c, h, 0, &statepb.Commit{Change: &statepb.Commit_Whole{Whole: value}}), treeCall)
	}

	vw.lockAfterCommit(c, h)
	done := vw.startCommit(h)
	defer done()
	defer h.mu.Unlock()
	// Another thread may have converted the lock since the caller checked the mode.
	if mode := h.lock.Mode(); mode != queue.None && !mode.Writes() {
		return syscall.EACCES
	}
	if !h.hasWriteLock() {
		return syscall.EIO
	}

	errno := vw.proposeCommit(c, h, func(current writebuffer.Version) *statepb.Commit {
		return &statepb.Commit{Ino: h.ino, BaseGeneration: current.Generation, Change: &statepb.Commit_Whole{Whole: value}}
	})
	if errno == 0 {
		h.work.writeBuffer.NoteReplacement()
		vw.settleBuffer(h)
	}
	return errno
}

// commitUnbuffered applies a change directly to the latest value, bypassing the write buffer. If
// the program holds a flock(2) lock or byte-range locks, the commit succeeds only if the session
// that holds them is still alive.
func (vw *valueWriter) commitUnbuffered(c *lockd.Call, h *handle, owner uint64, commit *statepb.Commit) error {
	commit.Ino, commit.Posix = h.ino, true
	return vw.unlinked.retryWithRetention(c, h.ino, func() error {
		session, err := vw.rangeOwners.checkRanges(h, owner)
		switch {
		case err != nil:
			return err
		case h.lock.Mode() != queue.None:
			_, err = vw.host.Commit(c, &h.lock, commit)
		case h.lock.Err() != nil:
			// The lock has no mode because it was lost after the caller's check.
			err = lockd.ErrLost
		default:
			err = vw.host.CommitInSession(c, session, commit)
		}
		return err
	})
}
