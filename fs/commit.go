package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file commits values. A draft commits as a whole: at a FLUSH or RELEASE (close.go), at an
// FSYNC, before a conversion to a mode that does not permit writing (lock_request.go), and when
// ioctl(2) sets a value. In a mount view without drafts each write commits at once.

// commit commits the draft, if there is one, and waits for the answer. A draft that has failed
// returns its error and stays, and a commit that fails makes the draft fail.
func (h *handle) commit(c *lockd.Call) syscall.Errno {
	done, errno := h.commitExclusively(c)
	done()
	return errno
}

// commitExclusively is a commit after which the handle neither writes nor commits until the caller
// calls done. In between the caller can change the lock to a mode that does not permit writing.
func (h *handle) commitExclusively(c *lockd.Call) (done func(), errno syscall.Errno) {
	h.lockAfterCommit(c)
	defer h.mu.Unlock()
	w, over := h.ensureWork(), make(chan struct{})
	w.commitDoneCh = over
	done = func() {
		h.fs.writingHandles.remove(h)
		h.mu.Lock()
		defer h.mu.Unlock()
		w.commitDoneCh = nil
		h.updateWorkCharge()
		close(over)
	}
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
	h.mu.Unlock()
	_, err := h.fs.host.Commit(c, &h.lock, op)
	h.mu.Lock()
	h.resetPartialRead()
	if err != nil {
		h.refreshSize()
		return done, w.writeBuffer.Fail(commitErrno(err))
	}
	w.writeBuffer.Discard()
	return done, 0
}

// lockAfterCommit locks mu once no commit is in progress. It cannot be interrupted, but a commit
// ends within the timeout for operations.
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

// commitErrno returns the errno of a failed commit. The old value stands.
func commitErrno(err error) syscall.Errno {
	if e := errno(err, treeCall); e == syscall.ENOSPC || e == syscall.EDQUOT || e == syscall.EFBIG || e == syscall.ESTALE {
		return e
	}
	return syscall.EIO
}

// Fsync commits the draft, whichever process wrote it. If the lock is lost it returns an error even
// without a draft, because the caller must not conclude that all is well.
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

// replaceValue commits a whole new value, which replaces the draft. It serves ioctl(2).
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
	// another thread has converted the lock since the check
	if mode := h.lock.Mode(); mode != queue.None && !mode.Writes() {
		h.mu.Unlock()
		return syscall.EACCES
	}
	h.ensureWork().writeBuffer.Replace(value, n.Generation)
	h.mu.Unlock()
	return h.commit(c)
}

// commitUnbuffered commits a change to the newest value, without a draft. If the program holds a
// flock(2) or byte-range locks, the change is valid only in the session of these.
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
			// the lock has no mode because it was lost since the caller's check
			err = lockd.ErrLost
		default:
			err = h.fs.host.CommitInSession(c, session, commit)
		}
		return err
	})
}
