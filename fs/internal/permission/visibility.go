package permission

import (
	"strings"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// Visibility tells which nodes a user could stat(2): those where the user may search every
// directory above. Control files and notices show only these.
type Visibility struct {
	Host *lockd.Host
	User User
}

// everybody stands for all users at once. It is not the ID of any user.
const everybody = 1<<32 - 1

// CanStat reports whether the user may search every directory above a node. The rights on a removed
// node are not known, so only root sees it.
func (v Visibility) CanStat(ino uint64) bool {
	if v.User.UID == 0 {
		return true
	}
	view := v.Host.View()
	n := view.Node(ino)
	if n == nil {
		return false
	}
	for n.Ino != state.Root {
		if n = view.Node(n.Parent); n == nil || !v.User.MaySearch(n) {
			return false
		}
	}
	return true
}

// CanRead reports whether the user could open a file for reading.
func (v Visibility) CanRead(n *state.Node) bool {
	if v.User.UID == everybody {
		return n.Perm&0o444 == 0o444 && v.CanStat(n.Ino)
	}
	return v.User.OnNode(n).Includes(Read) && v.CanStat(n.Ino)
}

// Resolve returns the node of a path in the tree, nil if there is none. isHidden is true if the
// user may not search a directory on the way; it does not depend on what is below that directory.
func (v Visibility) Resolve(path string) (n *state.Node, isHidden bool) {
	view := v.Host.View()
	n = view.Node(state.Root)
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		if n.Dir && !v.User.MaySearch(n) {
			return nil, true
		}
		if n = view.Lookup(n.Ino, name); n == nil {
			break
		}
	}
	return n, false
}

// CanStatAll reports whether the user could stat(2) all resources of a deadlock.
func (v Visibility) CanStatAll(c *state.DeadlockRecord) bool {
	for _, p := range c.Members {
		if !v.CanStat(p.Wait.Ino) || !v.CanStat(p.Blocker.Ino) {
			return false
		}
	}
	return true
}

// CanSearchAll reports whether the user may search all of these directories, which are those above
// a resource. A resource without any has no name, and only root sees it.
func (v Visibility) CanSearchAll(dirs []*state.Node) bool {
	for _, d := range dirs {
		if !v.User.MaySearch(d) {
			return false
		}
	}
	return len(dirs) > 0 || v.User.UID == 0
}

// MaySearch reports whether the permissions of a directory let a user search it.
func (o User) MaySearch(n *state.Node) bool {
	dir := ownershipOf(n)
	switch {
	case o.UID == 0:
		return true
	case o.UID == everybody:
		return dir.perm&0o111 == 0o111
	case o.UID == dir.uid:
		return dir.perm&0o100 != 0
	case o.IsInGroup(dir.gid):
		return dir.perm&0o010 != 0
	}
	return dir.perm&0o001 != 0
}
