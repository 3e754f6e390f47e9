package fs

import (
	"syscall"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// An attachedDir is a directory that a channel's process has opened through one of its own mounts.
// It stands for the kernel's path walk, which an alias gets with every request. So it is good only
// while that walk would give the same result. Its fields are exported because it is handed over in a
// reload.
type attachedDir struct {
	Path       []pathStep // the directory, its parent, and so on up to the root
	IsWritable bool       // false on a read-only mount
	GID        uint32
	Groups     []uint32 // not empty, so that nobody reads them again
}

// A pathStep is what a path walk depends on in one directory.
type pathStep struct {
	Ino, Parent    uint64
	Name           string
	Perm, UID, GID uint32
}

func pathStepOf(n *state.Node) pathStep {
	return pathStep{Ino: n.Ino, Parent: n.Parent, Name: n.Name, Perm: n.Perm, UID: n.UID, GID: n.GID}
}

func (d attachedDir) ino() uint64 { return d.Path[0].Ino }

// size returns the client memory of an attached directory.
func (d attachedDir) size() int {
	bytes := 128 + 4*len(d.Groups)
	for _, step := range d.Path {
		bytes += 64 + len(step.Name)
	}
	return bytes
}

func (d attachedDir) isCurrent(v *state.View) bool {
	for _, step := range d.Path {
		if n := v.Node(step.Ino); n == nil || n.IsUnlinked() || pathStepOf(n) != step {
			return false
		}
	}
	return true
}

// attach records the directory of an alias under its number.
func (ch *channel) attach(c *lockd.Call, a aliasNode, isWritable bool) syscall.Errno {
	d := attachedDir{IsWritable: isWritable, GID: c.GID}
	d.Groups = append([]uint32{c.GID}, ch.channels.permissions.VisibilityOf(c).User.ListGroups()...)
	v := ch.channels.host.View()
	for n := v.Node(a.target.dir); n != nil; n = v.Node(n.Parent) {
		d.Path = append(d.Path, pathStepOf(n))
		if n.Ino == rootIno {
			break
		}
	}
	if len(d.Path) == 0 || !d.isCurrent(v) {
		return syscall.ENOENT
	}

	ch.mu.Lock()
	defer ch.mu.Unlock()
	earlier, isTaken := ch.dirs[a.Dir]
	switch {
	case ch.isEnded():
		return syscall.ENXIO
	case isTaken && earlier.ino() != d.ino(): // requests for the earlier one may be on their way
		return syscall.EEXIST
	case ch.channels.host.Memory().Take(ch.uid, d.size()) != nil:
		return syscall.ENOMEM
	}
	ch.removeDir(a.Dir)
	ch.dirs[a.Dir] = d
	return 0
}

// findDir returns an attached directory for a request. It returns false if the directory has to be
// attached again, because its path or the sender's credentials have changed.
func (ch *channel) findDir(c *lockd.Call, number uint32) (_ attachedDir, ok bool) {
	ch.mu.Lock()
	d, ok := ch.dirs[number]
	ok = ok && ch.descriptorCount > 0
	ch.mu.Unlock()
	return d, ok && c.UID == ch.uid && c.GID == d.GID && d.isCurrent(ch.channels.host.View())
}

func (ch *channel) detach(number uint32) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	ch.removeDir(number)
}

// removeDir forgets a directory, if it is attached. The caller must hold mu.
func (ch *channel) removeDir(number uint32) {
	if d, ok := ch.dirs[number]; ok {
		ch.channels.host.Memory().Add(ch.uid, -d.size())
		delete(ch.dirs, number)
	}
}
