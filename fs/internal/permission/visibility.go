package permission

import (
	"math"
	"path"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
)

// Visibility decides which names, holders and notes a user may see. Its rule is that of a disk:
//
//   - To reach a path that you name, you must be able to search the directories above it.
//   - To find anything below that path, you must be able to list the directories in between.
//   - A directory's own locks belong to its entry `.lock`.
//
// The kernel applies the same rule to .lockfs/held and .lockfs/waiting, whose directories have the
// permissions of those that they mirror.
type Visibility struct {
	Host *lockd.Host
	User User
	// Named is the node whose path the user has supplied, or 0 if there is none.
	Named uint64
}

// everybody is a pseudo-UID that has only the permissions common to all users.
const everybody = 1<<32 - 1

// Naming returns the Visibility of the same user, who has supplied the path of the given node.
func (v Visibility) Naming(ino uint64) Visibility {
	v.Named = ino
	return v
}

// findObstacle applies the rule to a node, whose ancestors are dirs, nearest first. It returns the
// topmost directory that hides the node, or nil.
func (v Visibility) findObstacle(ino uint64, dirs []*state.Node) (obstacle *state.Node) {
	isAboveNamed := ino == v.Named
	for _, dir := range dirs {
		needed := listBits
		if isAboveNamed {
			needed = searchBit
		}
		if !v.User.hasBits(dir, needed) {
			obstacle = dir
		}
		isAboveNamed = isAboveNamed || dir.Ino == v.Named
	}
	return obstacle
}

// canSeeName reports whether the user may learn the name of a node with the given ancestors. A
// deleted file has none, so only root can see it.
func (v Visibility) canSeeName(ino uint64, dirs []*state.Node) bool {
	if len(dirs) == 0 {
		return ino == state.Root || v.User.UID == 0
	}
	return v.findObstacle(ino, dirs) == nil
}

// canSeeLocks is like canSeeName, for the node's locks. It takes a node that is gone for a file.
func (v Visibility) canSeeLocks(ino uint64, dirs []*state.Node) bool {
	n := v.Host.View().Node(ino)
	switch {
	case !v.canSeeName(ino, dirs):
		return false
	case n == nil || !n.Dir:
		return true
	case ino == v.Named:
		return v.User.MaySearch(n)
	}
	return v.User.MayList(n)
}

// dirsAbove returns the ancestors of a node, nearest first.
func (v Visibility) dirsAbove(ino uint64) (dirs []*state.Node) {
	view := v.Host.View()
	n := view.Node(ino)
	if n == nil {
		return nil
	}
	for dir := view.Node(n.Parent); dir != nil; dir = view.Node(dir.Parent) {
		dirs = append(dirs, dir)
	}
	return dirs
}

// CanStat reports whether the user could stat(2) a node, given its path. That does not permit
// showing the path.
func (v Visibility) CanStat(ino uint64) bool {
	return v.User.UID == 0 || v.Naming(ino).canSeeName(ino, v.dirsAbove(ino))
}

// CanSeeLocks reports whether the user may see a node's path, holders, waiters and notes.
func (v Visibility) CanSeeLocks(ino uint64) bool {
	return v.User.UID == 0 || v.canSeeLocks(ino, v.dirsAbove(ino))
}

// CanRead reports whether the user may see a node's path and contents. The contents of a directory
// are its entries.
func (v Visibility) CanRead(n *state.Node) bool {
	return v.User.hasBits(n, readBit) && v.CanSeeLocks(n.Ino)
}

// CanSeeNotice is a notice.Filter's IsVisible function.
func (v Visibility) CanSeeNotice(kind notice.Kind, ino uint64, dirs []*state.Node) bool {
	switch {
	case v.User.UID == 0:
		return true
	case kind == notice.Created, kind == notice.Removed, kind == notice.Renamed:
		return v.canSeeName(ino, dirs)
	}
	return v.canSeeLocks(ino, dirs)
}

// CanSeeDeadlock reports whether the user may see the locks of every resource in a deadlock. A user
// has named the resources of their own locks and requests.
func (v Visibility) CanSeeDeadlock(c *state.DeadlockRecord) bool {
	var reports []*state.Report
	for _, member := range c.Members {
		reports = append(reports, member.Wait, member.Blocker)
	}
	for _, r := range reports {
		reader := v
		if slices.ContainsFunc(reports, func(own *state.Report) bool { return own.Ino == r.Ino && own.UID == v.User.UID }) {
			reader = v.Naming(r.Ino)
		}
		if !reader.CanSeeLocks(r.Ino) {
			return false
		}
	}
	return true
}

// A PastLock says where a lock in the history was. Its file may be gone.
type PastLock struct {
	Path   string
	Parent uint64 // the directory that contained the resource
}

// CanSeeHistory reports whether a user who has asked about the path named may see a past lock. The
// lock's directory must still be at the same path. If it has been deleted, its permissions are
// unknown, so the lock is hidden even if a newer directory has the same name.
func (v Visibility) CanSeeHistory(named string, l PastLock) bool {
	if v.User.UID == 0 {
		return true
	}
	dir, _ := v.Resolve(path.Dir(l.Path))
	if dir == nil || dir.Ino != l.Parent {
		return false
	}

	ino := uint64(math.MaxUint64) // stands for a file that is gone
	if n, _ := v.Resolve(l.Path); n != nil {
		ino = n.Ino
	}
	if l.Path == named {
		v.Named = ino
	} else if n, _ := v.Resolve(named); n != nil {
		v.Named = n.Ino
	}
	if ino == state.Root {
		return v.canSeeLocks(ino, nil)
	}
	return v.canSeeLocks(ino, append([]*state.Node{dir}, v.dirsAbove(dir.Ino)...))
}

// ClosestVisibleDir returns the given directory if the user may see its name. Otherwise, it returns
// the ancestor that hides it.
func (v Visibility) ClosestVisibleDir(ino uint64) uint64 {
	if obstacle := v.findObstacle(ino, v.dirsAbove(ino)); obstacle != nil {
		return obstacle.Ino
	}
	return ino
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

// Permission bits of one class of users.
const (
	readBit   uint32 = 0o4
	searchBit uint32 = 0o1
	listBits         = readBit | searchBit
)

// MaySearch reports whether the user has search (execute) permission on a directory.
func (o User) MaySearch(dir *state.Node) bool { return o.hasBits(dir, searchBit) }

// MayList reports whether the user may read a directory's names and reach its entries.
func (o User) MayList(dir *state.Node) bool { return o.hasBits(dir, listBits) }

// hasBits reports whether the user's class has all of the given permission bits on a node.
func (o User) hasBits(n *state.Node, bits uint32) bool {
	switch {
	case o.UID == 0:
		return true
	case o.UID == everybody:
		bits *= 0o111
	case o.UID == n.UID:
		bits <<= 6
	case o.IsInGroup(n.GID):
		bits <<= 3
	}
	return n.Perm&bits == bits
}
