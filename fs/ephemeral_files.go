package fs

import (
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

// ephemeralFiles makes requests wait for the deletion of ephemeral files, and keeps it from coming
// too soon.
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

// releaseAndDelete releases a handle's lock, which can delete an ephemeral file. In that case,
// later requests for the file wait until the release has been applied.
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

// mayReleaseLazily reports whether a release that has just started may be left to complete lazily.
// If so, later lookups need not wait for the cluster to apply it. Only files opened with the create
// option qualify.
func (ef *ephemeralFiles) mayReleaseLazily(h *handle) bool {
	a, _ := ef.aliases.Get(h.nodeID())
	return (a.Create || h.isOfChannel()) && ef.host.IsReleasingLazily(h.ino)
}

// deleteIfUnlocked deletes an ephemeral file after the lock request for which it was created
// has failed. This is needed if another host had locked a directory above the file: the file was
// then created without a host lock, so no release would ever delete it. The function takes and
// releases an NL lock, which deletes the file unless somebody else is using it by then.
// Requests that fail after the OPEN has returned are left to lockd/internal/keys.
func (ef *ephemeralFiles) deleteIfUnlocked(ino uint64) {
	if v := ef.host.View(); !isUnlockedEphemeral(v, v.Node(ino)) {
		return
	}
	done := ef.hostMounts.pendingOps.Start(ino)
	ef.background.Go(func() {
		defer done()
		if kept, _ := stalecall.Pin(ef.host, nil, ino); kept != nil {
			kept.Release()
		}
	})
}
