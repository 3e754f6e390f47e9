package fs

import (
	"errors"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file commits values. A write buffer is committed atomically: on FLUSH or RELEASE (close.go),
// on FSYNC, before a conversion to a mode that does not permit writing (lock_request.go), and when
// an ioctl sets a value. In a write-through mount view, each write is committed immediately.

// commit commits the buffered writes, if any, and waits for the result. If the commit fails, the
// write buffer is marked as failed, and later commits return the same error until it is discarded.
func (h *handle) commit(c *lockd.Call) syscall.Errno {
	done, errno := h.commitExclusively(c)
	done()
	return errno
}

// commitExclusively is like commit, but also blocks all writes and commits on the handle until the
// returned function is called. This lets the caller convert the lock to a read mode without a write
// slipping in between. The caller must call the function even after an error.
func (h *handle) commitExclusively(c *lockd.Call) (done func(), errno syscall.Errno) {
	h.lockAfterCommit(c)
	defer h.mu.Unlock()
	w := h.ensureWork()
	done = h.startCommit()

	switch w.writeBufferState() {
	case writebuffer.None:
		return done, 0
	case writebuffer.Failed:
		return done, w.writeBuffer.Failure()
	}

	if n := h.currentNode(); n != nil {
		w.writeBuffer.Start(n.Value, n.Generation)
		w.writeBuffer.FollowGeneration(n.Value, n.Generation)
	}
	op := w.writeBuffer.Command(h.ino)

	// mu must not be held while waiting for the log. commitDoneCh keeps writers out instead.
	h.mu.Unlock()
	err := h.proposeCommit(c, op)
	h.mu.Lock()

	h.resetPartialRead()
	if err != nil {
		h.refreshSize()
		return done, w.writeBuffer.Fail(commitErrno(err))
	}
	w.writeBuffer.Discard()
	return done, 0
}

// startCommit keeps other writes and commits out until the returned function is called. The caller
// must hold mu, from lockAfterCommit, and must release it before calling that function.
func (h *handle) startCommit() (done func()) {
	w := h.ensureWork()
	over := make(chan struct{})
	w.commitDoneCh = over
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		if _, uncommitted := w.uncommittedValue(); !uncommitted {
			h.fs.writingHandles.remove(h)
		}
		w.commitDoneCh = nil
		h.updateWorkCharge()
		close(over)
	}
}

// proposeCommit sends a commit to the log under the lock that h holds or borrows, and waits for it.
func (h *handle) proposeCommit(c *lockd.Call, op *statepb.Commit) error {
	l := h.borrowedLoan()
	if l == nil {
		return h.commitWithRetries(c, &h.lock, op)
	}
	return l.underLock(c, func(lock *lockd.Lock) error {
		if err := h.commitWithRetries(c, lock, op); err != nil {
			return err
		}
		// The new value supersedes the lender's own writes, such as the truncation by `9>FILE`.
		l.lender.mu.Lock()
		defer l.lender.mu.Unlock()
		l.lender.work.writeBuffer.Discard()
		l.lender.resetPartialRead()
		return nil
	})
}

// commitWithRetries commits op, which holds h's write buffer. A link or rename needs no lock, so it
// can raise the file's generation while the commit is on its way. The commit is then repeated.
func (h *handle) commitWithRetries(c *lockd.Call, lock *lockd.Lock, op *statepb.Commit) error {
	for range maxRetries {
		_, err := h.fs.host.Commit(c, lock, op)
		if !errors.Is(err, state.Stale) {
			return err
		}
		if op = h.rebasedCommit(); op == nil {
			return err
		}
	}
	return state.Stale
}

// rebasedCommit returns a command that commits the write buffer on the file's new generation. It
// returns nil unless only the generation has changed, and not the value.
func (h *handle) rebasedCommit() *statepb.Commit {
	h.mu.Lock()
	defer h.mu.Unlock()
	buffer := &h.ensureWork().writeBuffer
	n := h.currentNode()
	if n == nil || !buffer.FollowGeneration(n.Value, n.Generation) {
		return nil
	}
	return buffer.Command(h.ino)
}

// lockAfterCommit waits until no commit is in progress, and returns with mu held. It cannot be
// interrupted, but each attempt to commit finishes within the operation timeout.
func (h *handle) lockAfterCommit(c *lockd.Call) {
	for {
		h.mu.Lock()
		committing := h.work.commitDone()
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

// Fsync commits the write buffer, regardless of which process wrote to it. If the lock has been
// lost, it fails even if there is nothing to commit, so that the caller doesn't conclude that all
// is well.
func (f *FS) Fsync(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	h, ok := f.handles.get(in.Fh).(*handle)
	if !ok {
		return fuse.OK
	}
	errno := h.commit(f.call(&in.InHeader, cancel))
	if errno == 0 && h.isLost(0) {
		errno = syscall.EIO
	}
	return fuse.Status(errno)
}

// replaceValue commits a complete new value on behalf of an ioctl, replacing any buffered writes.
func (h *handle) replaceValue(c *lockd.Call, value []byte) syscall.Errno {
	if errno := h.fs.dropSetIDBits(c, h.ino); errno != 0 {
		return errno
	}
	if h.fs.rules.isWriteThrough && !h.hasOwnMode() {
		return errno(h.commitUnbuffered(c, 0, &statepb.Commit{Change: &statepb.Commit_Whole{Whole: value}}), treeCall)
	}

	h.lockAfterCommit(c)
	n := h.currentNode()
	if n == nil {
		h.mu.Unlock()
		return syscall.ESTALE
	}
	// Another thread may have converted the lock since the caller checked the mode.
	if mode := h.lock.Mode(); mode != queue.None && !mode.Writes() {
		h.mu.Unlock()
		return syscall.EACCES
	}

	h.ensureWork().writeBuffer.Replace(value, n.Value, n.Generation)
	h.mu.Unlock()
	return h.commit(c)
}

// commitUnbuffered applies a change directly to the latest value, bypassing the write buffer. If
// the program holds a flock(2) lock or byte-range locks, the commit succeeds only if the session
// that holds them is still alive.
func (h *handle) commitUnbuffered(c *lockd.Call, owner uint64, commit *statepb.Commit) error {
	commit.Ino, commit.Posix = h.ino, true
	return h.fs.retryWithRetention(c, h.ino, func() error {
		session, err := h.checkRanges(owner)
		switch {
		case err != nil:
			return err
		case h.lock.Mode() != queue.None:
			_, err = h.fs.host.Commit(c, &h.lock, commit)
		case h.lock.Err() != nil:
			// The lock has no mode because it was lost after the caller's check.
			err = lockd.ErrLost
		default:
			err = h.fs.host.CommitInSession(c, session, commit)
		}
		return err
	})
}
