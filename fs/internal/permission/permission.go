// Package permission decides what a user may do with the files of the tree. The kernel checks the
// permission bits for an open(2), but it knows nothing of locks, and it never sees the paths that
// notices and the files of .lockfs show. A [Set] says which locks an open file may take, and a
// [Visibility] which nodes a user may hear of. A [Checker] computes both for the caller of a
// request.
package permission

import (
	"slices"
	"syscall"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// Set says what a user may do with an open file. It is computed at the OPEN. The values of its bits
// are handed over to the next daemon.
type Set uint8

const (
	Read        Set = 1 << iota // take NL, CR and PR; read the value
	Write                       // take CW, PW and EX; write the value
	LocksBarred                 // take no lock: the locks of readers were turned off at the OPEN

	All = Read | Write
)

// modeNeeds is the permission that each mode needs.
var modeNeeds = [...]Set{queue.NL: Read, queue.CR: Read, queue.PR: Read, queue.CW: Write, queue.PW: Write,
	queue.EX: Write}

// ForMode returns the right that a lock in a mode needs.
func ForMode(mode queue.Mode) Set { return modeNeeds[mode] }

// ForRequest returns the permissions for a request: those of each mode that it may be granted.
// A persistent lock needs write permission in any mode, since it blocks others without an end.
func ForRequest(mode queue.Mode, flags ioc.Flags) Set {
	need := modeNeeds[mode]
	if flags&ioc.AltPR != 0 {
		need |= modeNeeds[queue.PR]
	}
	if flags&ioc.AltCW != 0 {
		need |= modeNeeds[queue.CW]
	}
	if flags&ioc.Persistent != 0 {
		need |= Write
	}
	return need
}

// Includes reports whether the set has all the needed rights.
func (r Set) Includes(need Set) bool { return r&need == need }

// IsSticky reports whether a node is a directory with the sticky bit. n may be nil.
func IsSticky(n *state.Node) bool { return n != nil && n.Dir && n.Perm&syscall.S_ISVTX != 0 }

// ResourcePerm returns the permission bits for the lock and the value of a node. For a directory
// they are those of its lock file. The sticky bit lets others make their own files in a directory,
// and does not let them exclude its other users.
func ResourcePerm(n *state.Node) uint32 {
	switch {
	case IsSticky(n):
		return n.Perm & 0o644
	case n.Dir:
		return n.Perm & 0o666
	}
	return n.Perm
}

// ownership is the part of a node that decides on permissions.
type ownership struct {
	perm     uint32
	uid, gid uint32
}

func ownershipOf(n *state.Node) ownership { return ownership{perm: n.Perm, uid: n.UID, gid: n.GID} }

// classPermissions returns the rights of one class of users: shift is 6 for the owner, 3 for the group
// and 0 for all others.
func (o ownership) classPermissions(shift uint) (r Set) {
	if o.perm>>shift&4 != 0 {
		r |= Read
	}
	if o.perm>>shift&2 != 0 {
		r |= Write
	}
	return r
}

// User is the user of a request.
type User struct {
	UID, GID uint32
	// looks up the supplementary groups; that costs 13 µs, so it is called only if they decide
	Groups func() []uint32
}

// NewUser returns a user whose supplementary groups are known.
func NewUser(uid, gid uint32, groups []uint32) User {
	return User{UID: uid, GID: gid, Groups: func() []uint32 { return groups }}
}

// ListGroups returns the supplementary groups, if they can be looked up.
func (o User) ListGroups() []uint32 {
	if o.Groups == nil {
		return nil
	}
	return o.Groups()
}

// IsInGroup reports whether a group is the user's own one or a supplementary one.
func (o User) IsInGroup(gid uint32) bool { return o.GID == gid || slices.Contains(o.Groups(), gid) }

// permissionsOf returns the rights of a user on a file. The kernel has checked those in proven already.
// They can be more than the permission bits grant, because of capabilities.
func permissionsOf(file ownership, user User, proven Set) Set {
	switch {
	case user.UID == 0 || proven == All:
		return All
	case user.UID == file.uid:
		return proven | file.classPermissions(6)
	case user.GID == file.gid:
		return proven | file.classPermissions(3)
	}
	group, other := proven|file.classPermissions(3), proven|file.classPermissions(0)
	if group != other && slices.Contains(user.Groups(), file.gid) {
		return group
	}
	return other
}

// AliasPerm returns the permission bits of an alias that needs one right. Classes of users with
// that right on the file may open the alias with any access mode, the others not at all.
func AliasPerm(perm uint32, need Set) (bits uint32) {
	file := ownership{perm: perm}
	for _, shift := range []uint{0, 3, 6} {
		if file.classPermissions(shift).Includes(need) {
			bits |= 6 << shift
		}
	}
	return bits
}

// OnNode returns the rights that the permission bits of a node give to the user.
func (o User) OnNode(n *state.Node) Set { return permissionsOf(ownershipOf(n), o, 0) }
