package fs

import (
	"slices"
	"syscall"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// rights are what an opener may do with a file. They are computed at the OPEN.
type rights uint8

const (
	mayRead  rights = 1 << iota // take NL, CR and PR; read the value
	mayWrite                    // take CW, PW and EX; write the value
	barred                      // take no lock after all: see isBarredReader

	mayAll = mayRead | mayWrite
)

// modeNeeds is the permission that each mode needs.
var modeNeeds = [...]rights{queue.NL: mayRead, queue.CR: mayRead, queue.PR: mayRead, queue.CW: mayWrite, queue.PW: mayWrite,
	queue.EX: mayWrite}

// requestNeeds returns the permissions for a request: those of each mode that it may be granted.
// A persistent lock needs write permission in any mode, since it blocks others without an end.
func requestNeeds(mode queue.Mode, flags ioc.Flags) rights {
	need := modeNeeds[mode]
	if flags&ioc.AltPR != 0 {
		need |= modeNeeds[queue.PR]
	}
	if flags&ioc.AltCW != 0 {
		need |= modeNeeds[queue.CW]
	}
	if flags&ioc.Persistent != 0 {
		need |= mayWrite
	}
	return need
}

func (r rights) include(need rights) bool { return r&need == need }

// isSticky reports whether a node is a directory with the sticky bit. n may be nil.
func isSticky(n *state.Node) bool { return n != nil && n.Dir && n.Perm&syscall.S_ISVTX != 0 }

// resourcePerm returns the permission bits for the lock and the value of a node. For a directory
// they are those of its lock file. The sticky bit lets others make their own files in a directory,
// and does not let them exclude its other users.
func resourcePerm(n *state.Node) uint32 {
	switch {
	case isSticky(n):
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

// classRights returns the rights of one class of users: shift is 6 for the owner, 3 for the group and 0 for all others.
func (o ownership) classRights(shift uint) (r rights) {
	if o.perm>>shift&4 != 0 {
		r |= mayRead
	}
	if o.perm>>shift&2 != 0 {
		r |= mayWrite
	}
	return r
}

// opener is the user that opens a file.
type opener struct {
	uid, gid uint32
	groups   func() []uint32 // looks up the supplementary groups; that costs 13 µs, so it is called only if they decide
}

// listGroups returns the supplementary groups, if they can be looked up.
func (o opener) listGroups() []uint32 {
	if o.groups == nil {
		return nil
	}
	return o.groups()
}

// isInGroup reports whether a group is the user's own one or a supplementary one.
func (o opener) isInGroup(gid uint32) bool { return o.gid == gid || slices.Contains(o.groups(), gid) }

// rightsOf returns the rights of an opener on a file. The kernel has checked those in proven already. They can be more than the permission
// bits grant, because of capabilities.
func rightsOf(file ownership, user opener, proven rights) rights {
	switch {
	case user.uid == 0 || proven == mayAll:
		return mayAll
	case user.uid == file.uid:
		return proven | file.classRights(6)
	case user.gid == file.gid:
		return proven | file.classRights(3)
	}
	group, other := proven|file.classRights(3), proven|file.classRights(0)
	if group != other && slices.Contains(user.groups(), file.gid) {
		return group
	}
	return other
}

// aliasPerm returns the permission bits of an alias that needs one right. Classes of users with that right on the file may open the alias
// with any access mode, the others not at all.
func aliasPerm(perm uint32, need rights) (bits uint32) {
	file := ownership{perm: perm}
	for _, shift := range []uint{0, 3, 6} {
		if file.classRights(shift).include(need) {
			bits |= 6 << shift
		}
	}
	return bits
}
