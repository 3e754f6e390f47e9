package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/stalecall"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// An ephemeral file (see state.View.IsEphemeral) is deleted with its last lock. The deletion goes
// through the log, so it happens shortly after the close(2) or LOCK_UN, yet programs on this host
// must not see the file once that call has returned. The kernel therefore caches no names of such
// files, and LOOKUP, OPEN, OPENDIR and RMDIR wait for the log. On other hosts, the file
// exists until they apply the entry, as with any change. If the lock was taken with the create
// alias option, the release waits up to 10 ms for the host's next entry; see
// lockd/proposer_lazy_releases.go.

// ephemeralFiles makes requests wait for the deletion of such files, or keeps it from coming too soon.
type ephemeralFiles struct {
	*core
}

// isUnlockedEphemeral reports whether n is an ephemeral file that has never been locked, such as
// one created in the posix view. Such a file is deleted when its first lock is released, so callers
// must not lock it unless deleting it is acceptable.
func isUnlockedEphemeral(v *state.View, n *state.Node) bool {
	if !v.IsEphemeral(n) {
		return false
	}
	for range v.HostLocks(n.Ino) {
		return false
	}
	for range v.Ranges(n.Ino) {
		return false
	}
	return true
}

// precedesFlock reports whether the open(2) flags suggest that the program is about to
// lock an ephemeral file in a separate call, as flock(1) does.
func (ef *ephemeralFiles) precedesFlock(n *state.Node, flags int) bool {
	v := ef.host.View()
	if flags&unix.O_CREAT == 0 || !v.MayBeEphemeral(n) || ef.options.Restrictions.ReadOnly {
		return false
	}
	// A program that writes a file in the posix view may not intend to lock it.
	return flags&unix.O_ACCMODE == unix.O_RDONLY || !isUnlockedEphemeral(v, n)
}

// pinForFlock keeps an ephemeral file alive between an open with O_CREAT and the handle's first
// lock. It returns false if the file has already been deleted. Without the pin, another process
// could release the file's last lock during that time, which would delete the file.
func (ef *ephemeralFiles) pinForFlock(c *lockd.Call, h *handle, in *fuse.OpenIn) bool {
	n := h.currentNode()
	if n == nil || !ef.host.View().MayBeEphemeral(n) || h.isBarredReader() {
		return true
	}
	c.ParkOnce()
	if flags, _ := process.OpenFlags(in.Pid); !ef.precedesFlock(n, int(flags)) {
		return true
	}
	kept, exists := stalecall.Pin(ef.host, c, h.ino)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ensureWork().pinnedFile = kept
	return exists
}

func (ef *ephemeralFiles) releasePinnedFile(h *handle) {
	var kept *stalecall.PinnedFile
	h.mu.Lock()
	if h.work != nil {
		kept, h.work.pinnedFile = h.work.pinnedFile, nil
	}
	h.mu.Unlock()
	if kept != nil {
		kept.Release()
	}
}

// wouldDeleteReadOnly reports whether the mount is read-only and a lock would cause the handle's
// file to be deleted. An ephemeral file that has never been locked is deleted when its first lock
// is released.
func (ef *ephemeralFiles) wouldDeleteReadOnly(h *handle) bool {
	if !ef.options.Restrictions.ReadOnly {
		return false
	}
	v := ef.host.View()
	return isUnlockedEphemeral(v, v.Node(h.ino))
}

// startSlowClose makes later requests for the handle's file wait for a last close that has to commit
// or mark the value before it releases the lock. If that release may delete the file, requests for
// its directory wait too.
func (ef *ephemeralFiles) startSlowClose(h *handle) (done func()) {
	pendingOps := &ef.hostMounts.pendingOps
	fileDone := pendingOps.Start(h.ino)
	v := ef.host.View()
	n := v.Node(h.ino)
	if !v.MayBeEphemeral(n) {
		return fileDone
	}
	dirDone := pendingOps.Start(n.Parent)
	return func() {
		dirDone()
		fileDone()
	}
}

// awaitDeletion waits for pending lock releases that could delete the named ephemeral file. An
// empty name stands for all files in the directory.
func (ef *ephemeralFiles) awaitDeletion(h *fuse.InHeader, cancel <-chan struct{}, dir uint64, name string) fuse.Status {
	ino := ef.find(dir, name)
	if ino == 0 {
		return fuse.OK
	}
	// The pending operations come first, because a slow close can end in a lazy release.
	if st := ef.await(h, cancel, ef.hostMounts.pendingOps.DoneOf(ino)); st != fuse.OK {
		return st
	}
	if !ef.host.AwaitLazyReleases(ef.call(h, cancel), ino) {
		return fuse.EINTR
	}
	return fuse.OK
}

// find returns the inode number of the named file if a release may delete it, and
// otherwise 0. If name is empty, it returns dir, because any directory can have key files.
func (ef *ephemeralFiles) find(dir uint64, name string) uint64 {
	if name == "" {
		return dir
	}
	v := ef.host.View()
	if n := v.Lookup(dir, name); v.MayBeEphemeral(n) {
		return n.Ino
	}
	return 0
}

// checkEphemeralOutput refuses a write that would otherwise be lost in silence. A redirection
// publishes its value at the close that also releases its lock. In a directory with ephemeral=1, that
// deletes the file, unless another lock keeps it. The write must fail, because shells ignore the
// result of a close. That also refuses the rare writer that would have called fsync(2).
func (vw *valueWriter) checkEphemeralOutput(h *handle) syscall.Errno {
	v := vw.host.View()
	n := v.Node(h.ino)
	if n == nil || n.Dir || n.Member != nil || n.IsInMaintenance() {
		return 0
	}
	if dir := v.Node(n.Parent); dir == nil || !dir.Ephemeral {
		return 0
	}

	h.mu.Lock()
	releasesAtCommit := vw.isRedirection(h) && !vw.isBorrower(h)
	h.mu.Unlock()
	if !releasesAtCommit || vw.ephemeral.hasSecondLock(v, h.ino) {
		return 0
	}
	return syscall.EMEDIUMTYPE
}

// hasSecondLock reports whether a file that a local process has locked also has a byte-range lock,
// another host's lock, or another local one.
func (ef *ephemeralFiles) hasSecondLock(v *state.View, ino uint64) bool {
	for range v.Ranges(ino) {
		return true
	}
	for lock := range v.HostLocks(ino) {
		if lock.Session != ef.host.Session() {
			return true
		}
	}

	heldLocks := 0
	ef.host.EachLockMode(ino, func(mode, _ queue.Mode, _ uint64) {
		if mode != queue.None {
			heldLocks++
		}
	})
	return heldLocks > 1
}
