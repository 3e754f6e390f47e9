package permission

import (
	"strings"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// Visibility determines which nodes a user could stat(2), which requires search permission on every
// ancestor directory. Control files and notices reveal only those nodes.
type Visibility struct {
	Host *lockd.Host
	User User
}

// everybody is a pseudo-UID that has only the permissions common to all users.
const everybody = 1<<32 - 1

// CanStat reports whether the user may search every ancestor of a node. A deleted node's
// permissions are unknown, so only root can see it.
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

// Resolve returns the node at a path in the tree, or nil if there is none. isHidden is true if the
// user may not search one of the directories on the path, regardless of what exists below it.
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

// CanStatAll reports whether the user could stat(2) every resource involved in a deadlock.
func (v Visibility) CanStatAll(c *state.DeadlockRecord) bool {
	for _, p := range c.Members {
		if !v.CanStat(p.Wait.Ino) || !v.CanStat(p.Blocker.Ino) {
			return false
		}
	}
	return true
}

// CanSearchAll reports whether the user may search all of the given directories, which are a
// resource's ancestors. If dirs is empty, the resource has no name, and only the root user can see
// it.
func (v Visibility) CanSearchAll(dirs []*state.Node) bool {
	for _, d := range dirs {
		if !v.User.MaySearch(d) {
			return false
		}
	}
	return len(dirs) > 0 || v.User.UID == 0
}

// MaySearch reports whether the user has search (execute) permission on a directory.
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
