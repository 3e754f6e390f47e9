package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/stalecall"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// A file in an ephemeral directory is deleted with its last lock. The log does this, a moment after
// the close(2) or LOCK_UN that released the lock. Programs on this host must not see the file after
// that call. So the kernel caches no names of such directories, and LOOKUP, OPEN, OPENDIR and RMDIR
// wait for the log. On other hosts the file exists until they apply the entry, as with every
// change. After a lock that was taken with the alias option create, that entry is the host's next
// one, up to 10 ms later: see lockd/lazy_release.go.

// isEphemeral reports whether a node is a file that is deleted with its last lock.
func isEphemeral(v *state.View, n *state.Node) bool {
	if n == nil || n.Dir {
		return false
	}
	dir := v.Node(n.Parent)
	return dir != nil && dir.Ephemeral
}

// ensureEphemeral implements the alias option ephemeral=, for programs that cannot use extended
// attributes. It succeeds if the directory has the wanted setting already. It decides the setting
// only for an empty directory that has none, because the directory's other users rely on it one way
// or the other.
func (f *FS) ensureEphemeral(h *fuse.InHeader, dir uint64, wanted bool) fuse.Status {
	v := f.host.View()
	n := v.Node(dir)
	switch {
	case n == nil:
		return fuse.Status(syscall.ESTALE)
	case !n.Dir:
		return fuse.ENOTDIR
	case f.rules.hasDomains: // a name of this view keeps its file
		return fuse.Status(syscall.EOPNOTSUPP)
	case n.Ephemeral && wanted:
		return fuse.OK
	case n.Ephemeral:
		return fuse.Status(syscall.EEXIST)
	}
	_, hasSetting := n.Xattr(state.XattrEphemeral)
	isDecided := hasSetting || dir == rootIno || v.HasChildren(dir)
	switch {
	case !wanted && (isDecided || f.options.Restrictions.ReadOnly):
		return fuse.OK
	case !wanted: // only the owner can record this, but every user may keep values
		f.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: *h}, state.XattrEphemeral, []byte("0"))
		return fuse.OK
	case isDecided:
		return fuse.Status(syscall.ENOTEMPTY)
	case f.options.Restrictions.ReadOnly:
		return readOnlyStatus
	}
	return f.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: *h}, state.XattrEphemeral, []byte("1"))
}

// isUnlockedEphemeral reports whether a node is an ephemeral file that has no lock yet, such as one
// that was made in the view posix. It stays until a program locks it. Every other ephemeral file is
// deleted whatever further locks it gets.
func isUnlockedEphemeral(v *state.View, n *state.Node) bool {
	if !isEphemeral(v, n) {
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

// precedesEphemeralFlock reports whether the flags of an open show a program that is about to lock
// an ephemeral file by another call, as flock(1) does.
func (f *FS) precedesEphemeralFlock(n *state.Node, flags int) bool {
	v := f.host.View()
	// a program that writes a file in the view posix may not want to lock it
	return flags&unix.O_CREAT != 0 && isEphemeral(v, n) && !f.options.Restrictions.ReadOnly &&
		(flags&unix.O_ACCMODE == unix.O_RDONLY || !isUnlockedEphemeral(v, n))
}

// pinForFlock keeps an ephemeral file from the open that makes it until its first lock. Otherwise
// the end of another lock would delete it in between. It returns false if that has happened
// already.
func (h *handle) pinForFlock(c *lockd.Call, in *fuse.OpenIn) bool {
	n := h.currentNode()
	if n == nil || !isEphemeral(h.fs.host.View(), n) || h.isBarredReader() {
		return true
	}
	c.ParkOnce()
	if flags, _ := process.OpenFlags(in.Pid); !h.fs.precedesEphemeralFlock(n, int(flags)) {
		return true
	}
	kept, exists := stalecall.Pin(h.fs.host, c, h.ino)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ensureWork().pinnedFile = kept
	return exists
}

// releasePinnedFile ends keepForFlock.
func (h *handle) releasePinnedFile() {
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

// wouldDeleteReadOnly reports whether a lock through the handle would delete its file, though the
// mount is read-only.
func (h *handle) wouldDeleteReadOnly() bool {
	if !h.fs.options.Restrictions.ReadOnly {
		return false
	}
	v := h.fs.host.View()
	return isUnlockedEphemeral(v, v.Node(h.ino))
}

// awaitEphemeral waits until the log has decided whether a file of an ephemeral directory is
// deleted. With an empty name it waits for all files of the directory.
func (f *FS) awaitEphemeral(h *fuse.InHeader, cancel <-chan struct{}, dir uint64, name string) fuse.Status {
	ino := f.findEphemeral(dir, name)
	switch {
	case ino == 0:
		return fuse.OK
	case !f.host.AwaitLazyReleases(f.call(h, cancel), ino):
		return fuse.EINTR
	}
	return f.await(h, cancel, f.hostMounts.pendingOps.DoneOf(ino))
}

// findEphemeral returns the inode number of a name in an ephemeral directory, or that of the
// directory if the name is empty. It returns 0 for a missing name, and for any other directory.
func (f *FS) findEphemeral(dir uint64, name string) uint64 {
	v := f.host.View()
	n := v.Node(dir)
	if n == nil || !n.Ephemeral {
		return 0
	}
	if name != "" {
		n = v.Lookup(dir, name)
	}
	if n == nil {
		return 0
	}
	return n.Ino
}
