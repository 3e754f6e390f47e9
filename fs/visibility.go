package fs

import (
	"strings"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// visibility tells which nodes a user could stat(2): those where the user may search every directory above. Control files and notices show
// only these.
type visibility struct {
	fs   *FS
	user opener
}

func (f *FS) visibilityOf(c *lockd.Call) visibility {
	v := visibility{fs: f, user: opener{uid: c.UID, gid: c.GID}}
	if c.UID == 0 {
		return v
	}
	groups, _ := f.groupsOf(c) // none for a caller of another PID namespace
	v.user.groups = func() []uint32 { return groups }
	return v
}

// everybody stands for all users at once. It is not the ID of any user.
const everybody = 1<<32 - 1

// publicVisibility is what all users see.
func (f *FS) publicVisibility() visibility { return visibility{fs: f, user: opener{uid: everybody}} }

// Public reports whether every user with access to the mount could stat a node.
func (f *FS) Public(ino uint64) bool { return f.publicVisibility().reaches(ino) }

// PublicCycle reports whether every user with access to the mount could stat all resources of a deadlock.
func (f *FS) PublicCycle(c *state.DeadlockRecord) bool { return f.publicVisibility().reachesAll(c) }

// reaches reports whether the user may search every directory above a node. The rights on a removed node are not known, so only root
// sees it.
func (v visibility) reaches(ino uint64) bool {
	if v.user.uid == 0 {
		return true
	}
	view := v.fs.host.View()
	n := view.Node(ino)
	if n == nil {
		return false
	}
	for n.Ino != rootIno {
		if n = view.Node(n.Parent); n == nil || !v.user.maySearch(ownershipOf(n)) {
			return false
		}
	}
	return true
}

// resolve returns the node of a path in the tree, nil if there is none. isHidden is true if the user
// may not search a directory on the way; it does not depend on what is below that directory.
func (v visibility) resolve(path string) (n *state.Node, isHidden bool) {
	view := v.fs.host.View()
	n = view.Node(rootIno)
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		if n.Dir && !v.user.maySearch(ownershipOf(n)) {
			return nil, true
		}
		if n = view.Lookup(n.Ino, name); n == nil {
			break
		}
	}
	return n, false
}

// reachesAll reports whether the user reaches all resources of a deadlock.
func (v visibility) reachesAll(c *state.DeadlockRecord) bool {
	for _, p := range c.Parties {
		if !v.reaches(p.Wait.Ino) || !v.reaches(p.Blocker.Ino) {
			return false
		}
	}
	return true
}

// canSearch reports whether the user may search all of these directories, which are those above a resource. A resource without any has no
// name, and only root sees it.
func (v visibility) canSearch(dirs []*state.Node) bool {
	for _, d := range dirs {
		if !v.user.maySearch(ownershipOf(d)) {
			return false
		}
	}
	return len(dirs) > 0 || v.user.uid == 0
}

// maySearch reports whether the permissions of a directory let a user search it.
func (o opener) maySearch(dir ownership) bool {
	switch {
	case o.uid == 0:
		return true
	case o.uid == everybody:
		return dir.perm&0o111 == 0o111
	case o.uid == dir.uid:
		return dir.perm&0o100 != 0
	case o.isInGroup(dir.gid):
		return dir.perm&0o010 != 0
	}
	return dir.perm&0o001 != 0
}
