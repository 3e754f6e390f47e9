package fs

import (
	"strconv"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// lockFinder finds the handle with a caller's lock, for a request that does not name that handle.
type lockFinder struct {
	*core

	turns await.UserTurns // see ownLock
}

// describeOwnLock returns the contents of name@token or name@sequencer, which describe the calling
// process's lock on n. See ownLock.
func (lf *lockFinder) describeOwnLock(c *lockd.Call, kind alias.Kind, n *state.Node) ([]byte, syscall.Errno) {
	c.ParkOnce() // ownLock reads from /proc
	h, errno := lf.ownLock(c, n.Ino)
	if errno != 0 {
		return nil, errno
	}
	s, errno := h.sequencer()
	if errno != 0 {
		return nil, errno
	}
	if kind == alias.Token {
		return append(strconv.AppendUint(nil, s.Token, 10), '\n'), 0
	}
	return append([]byte(s.String()), '\n'), 0
}

// fewHandles is the largest number of handles that are searched immediately for a caller's lock.
// Longer searches are queued and run round-robin by user (see lockFinder.turns), so that one user
// cannot delay the others.
const fewHandles = 64

// ownLock returns the handle through which the calling process holds a lock on a resource, whether
// it opened or inherited the descriptor. It returns EINVAL if there is no such lock or more than
// one, and EIO if the lock has been lost.
//
// A thread whose own lock was lost gets EIO even if another thread of its process has the lock by
// now. Otherwise it would continue its work with its successor's token.
func (lf *lockFinder) ownLock(c *lockd.Call, ino uint64) (*handle, syscall.Errno) {
	own, errno := lf.lockOfProcess(c, ino)
	if errno != 0 || own.lock.Opener == c.PID {
		return own, errno
	}
	if opener := process.Tgid(own.lock.Opener); opener != 0 && opener != process.Tgid(c.PID) {
		return own, 0 // inherited
	}
	for _, h := range lf.handles.ofResource(ino) {
		if h.lock.Opener == c.PID && h.lock.Err() != nil && lf.host.OwnerOf(c.PID).Has(h.holderDescriptor()) {
			return nil, syscall.EIO
		}
	}
	return own, 0
}

// lockOfProcess is ownLock without regard to threads. If the resource has at least lockd.CrowdSize
// handles, it checks the likely candidates first, and scans all only if none of those matches.
func (lf *lockFinder) lockOfProcess(c *lockd.Call, ino uint64) (*handle, syscall.Errno) {
	if process.InOtherNamespace(c.PID) {
		return nil, syscall.EINVAL
	}
	if handles := lf.handles.firstOfResource(ino, fewHandles+1); len(handles) <= fewHandles {
		return lf.ownLockAmong(lf.host.OwnerOf(c.PID), handles)
	}

	leave, errno := lf.turns.Enter(c)
	if errno != 0 {
		return nil, errno
	}
	defer leave()
	if handles := lf.handles.firstOfResource(ino, lockd.CrowdSize); len(handles) < lockd.CrowdSize {
		return lf.ownLockAmong(lf.host.OwnerOf(c.PID), handles)
	}

	var likely []*handle
	owner := lf.host.OwnerOf(c.PID)
	for listener := range lf.host.LikelyListeners(owner, ino) {
		if h, ok := listener.(*handle); ok && h.isOn(lf.core) {
			likely = append(likely, h)
		}
	}
	if own, errno := lf.ownLockAmong(owner, likely); errno == 0 {
		return own, 0
	}
	return lf.ownLockAmong(lf.host.OwnerOf(c.PID), lf.handles.ofResource(ino))
}

func (lf *lockFinder) ownLockAmong(owner lockd.Owner, handles []*handle) (own *handle, _ syscall.Errno) {
	lost := false
	for _, h := range handles {
		if h.lock.Mode() == queue.None && h.lock.Err() == nil {
			continue
		}
		if !owner.Has(h.holderDescriptor()) {
			continue
		}
		switch {
		case lf.host.CheckLock(&h.lock) != nil:
			lost = true
		case own != nil:
			return nil, syscall.EINVAL
		default:
			own = h
		}
	}

	switch {
	case own != nil:
		return own, 0
	case lost:
		return nil, syscall.EIO
	}
	return nil, syscall.EINVAL
}

// isLockedByCaller reports whether the caller holds the file's lock through another descriptor.
func (lf *lockFinder) isLockedByCaller(c *lockd.Call, h *handle) bool {
	c.ParkOnce()
	own, errno := lf.lockOfProcess(c, h.ino)
	return errno == 0 && own.lock.Mode().Reads()
}

// findLender returns the handle that the alias names by its feed and tag, or else the one with the
// calling process's lock.
func (lf *lockFinder) findLender(c *lockd.Call, o openRequest) (*handle, syscall.Errno) {
	if o.feedID != 0 {
		return lf.findByFeed(c.UID, o)
	}
	lender, errno := lf.ownLock(c, o.ino)
	if errno == syscall.EINVAL {
		return nil, syscall.ENOLCK
	}
	return lender, errno
}

// findByFeed returns the handle that an alias names by its feed and tag. It must be a handle of
// the alias's own file.
func (lf *lockFinder) findByFeed(uid uint32, o openRequest) (*handle, syscall.Errno) {
	file := lf.findFeed(uid, o.feedID)
	if file == nil {
		return nil, syscall.ENXIO
	}
	h, ok := file.Find(o.tag).(*handle)
	if !ok || h.ino != o.ino {
		return nil, syscall.ENXIO
	}
	return h, 0
}
