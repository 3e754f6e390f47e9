// Package permission decides what a user may do with the files in the tree. The kernel checks the
// permission bits on open(2), but it knows nothing about locks, and never sees the paths that
// appear in notices and in the files under .lockfs. A [Set] says which locks an open file may take,
// and a [Visibility] says which nodes a user may learn about. A [Checker] computes both for the
// caller of a request.
package permission

import (
	"slices"
	"syscall"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// Set is the set of permissions that a user has on an open file, computed at OPEN. The bit values
// must not change, because they are handed over in a reload.
type Set uint8

const (
	Read        Set = 1 << iota // take NL, CR and, on a file, PR; read the value
	Write                       // take CW, PW and EX; write the value
	LocksBarred                 // take no locks: readers' locks were disabled when the file was opened

	All = Read | Write
)

// modeNeeds maps each lock mode to the permission that it requires.
var modeNeeds = [...]Set{queue.NL: Read, queue.CR: Read, queue.PR: Read, queue.CW: Write, queue.PW: Write,
	queue.EX: Write}

// ForMode returns the permission required to take a lock in the given mode.
func ForMode(mode queue.Mode) Set { return modeNeeds[mode] }

// ForRequest returns the permissions that a lock request requires, covering every mode in which it
// could be granted. A persistent lock requires write permission in any mode, because it can block
// others indefinitely.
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

// ForDirectory returns what a request needs on a directory, in addition to ForRequest. PR on a
// directory keeps every writer out of the whole subtree, even out of parts that the holder cannot
// see, so it requires write permission like the stronger modes.
func ForDirectory(mode queue.Mode, flags ioc.Flags) Set {
	if mode == queue.PR || flags&ioc.AltPR != 0 {
		return Write
	}
	return 0
}

// Includes reports whether the set contains every permission in need.
func (r Set) Includes(need Set) bool { return r&need == need }

// IsSticky reports whether a node is a directory with the sticky bit. n may be nil.
func IsSticky(n *state.Node) bool { return n != nil && n.Dir && n.Perm&syscall.S_ISVTX != 0 }

// ResourcePerm returns the permission bits that govern a node's lock and value. For a directory,
// these are the bits of its lock file. In a sticky directory only the owner keeps write permission:
// other users may create their own files there, but must not be able to lock everyone else out.
func ResourcePerm(n *state.Node) uint32 {
	switch {
	case IsSticky(n):
		return n.Perm & 0o644
	case n.Dir:
		return n.Perm & 0o666
	}
	return n.Perm
}

// ownership holds the node attributes that determine permissions.
type ownership struct {
	perm     uint32
	uid, gid uint32
}

func ownershipOf(n *state.Node) ownership { return ownership{perm: n.Perm, uid: n.UID, gid: n.GID} }

// classPermissions returns the permissions of one class of users. shift is 6 for the owner, 3 for
// the group and 0 for others.
func (o ownership) classPermissions(shift uint) (r Set) {
	if o.perm>>shift&4 != 0 {
		r |= Read
	}
	if o.perm>>shift&2 != 0 {
		r |= Write
	}
	return r
}

// User identifies the user who made a request.
type User struct {
	UID, GID uint32
	// Groups looks up the supplementary groups. That takes 13 µs, so callers avoid it unless it
	// affects the result.
	Groups func() []uint32
}

// NewUser returns a user whose supplementary groups are known.
func NewUser(uid, gid uint32, groups []uint32) User {
	return User{UID: uid, GID: gid, Groups: func() []uint32 { return groups }}
}

// ListGroups returns the user's supplementary groups, or nil if they cannot be looked up.
func (o User) ListGroups() []uint32 {
	if o.Groups == nil {
		return nil
	}
	return o.Groups()
}

// IsInGroup reports whether gid is the user's primary group or a supplementary group.
func (o User) IsInGroup(gid uint32) bool { return o.GID == gid || slices.Contains(o.Groups(), gid) }

// permissionsOf returns a user's permissions on a file. The result includes the given set, which
// holds any permissions that the kernel has already granted. The kernel may grant more than the
// permission bits allow, because it honors capabilities.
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

// AliasPerm computes the permission bits to show for an alias. Its arguments are the file's own
// bits, and the permissions that the alias requires. A class of users (owner, group or other) gets
// read and write access to the alias if it has the required permissions on the file. Otherwise it
// gets no access.
func AliasPerm(perm uint32, need Set) (bits uint32) {
	file := ownership{perm: perm}
	for _, shift := range []uint{0, 3, 6} {
		if file.classPermissions(shift).Includes(need) {
			bits |= 6 << shift
		}
	}
	return bits
}

// OnNode returns the permissions that a node's permission bits grant to the user.
func (o User) OnNode(n *state.Node) Set { return permissionsOf(ownershipOf(n), o, 0) }
