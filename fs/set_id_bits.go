package fs

import (
	"syscall"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// dropSetIDBits clears the set-user-ID and set-group-ID bits of a file before a user other than
// root changes its value, as other file systems do. The kernel does that itself only for some
// truncations: it knows nothing of aliases, ioctls and squashed users, and leaves direct writes to
// the daemon.
//
// A member of the file's group keeps a set-group-ID bit if the group may not execute the file.
func (f *FS) dropSetIDBits(c *lockd.Call, ino uint64) syscall.Errno {
	n := f.host.View().Node(ino)
	if c.UID == 0 || n == nil || n.Dir || n.Perm&(syscall.S_ISUID|syscall.S_ISGID) == 0 {
		return 0
	}
	perm := n.Perm &^ syscall.S_ISUID
	if perm&syscall.S_IXGRP != 0 || !f.rights.VisibilityOf(c).User.IsInGroup(n.GID) {
		perm &^= syscall.S_ISGID
	}
	if perm == n.Perm {
		return 0
	}
	command := &statepb.Command{Op: &statepb.Command_SetAttr{SetAttr: &statepb.SetAttr{Ino: ino, Perm: &perm}}}
	err := f.whileKept(c, ino, func() error {
		_, err := f.host.Execute(c, command)
		return err
	})
	f.dropCachedAttr(ino)
	return errno(err, forTree)
}

// dropsOnlySetIDBits reports whether a new mode is the old one without one or both of these bits.
func dropsOnlySetIDBits(oldMode, newMode uint32) bool {
	changed := (oldMode ^ newMode) & 0o7777
	return changed != 0 && changed&^(oldMode&(syscall.S_ISUID|syscall.S_ISGID)) == 0
}

// Public reports whether every user with access to the mount could stat a node.
func (f *FS) Public(ino uint64) bool { return f.rights.PublicVisibility().CanStat(ino) }

// PublicCycle reports whether every user with access to the mount could stat all resources of a deadlock.
func (f *FS) PublicCycle(c *state.DeadlockRecord) bool {
	return f.rights.PublicVisibility().CanStatAll(c)
}
