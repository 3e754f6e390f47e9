package controldir

import (
	"fmt"
	"strings"
	"syscall"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// ForceSuffix can be appended to the file name of a held lock. Deleting that name revokes a keyed
// lock without waiting for its holder.
const ForceSuffix = "@force"

// Revoke handles UNLINK under .lockfs. Deleting a held lock's file revokes the lock. Only root, the
// daemon's own user and the resource's owner may do this.
func (f *FS) Revoke(c *lockd.Call, dir uint64, name string) error {
	node, _ := f.nodes.Get(dir)
	locks, ok := node.(locksDir)
	if !ok || locks.showsWaiters {
		return syscall.EPERM
	}
	lock, ok := lockInfoFile{dir: locks, name: name}.find(f, c)
	if !ok {
		return syscall.ENOENT
	}

	if f.options.ReadOnly {
		return syscall.EROFS
	}
	if n := f.host.View().Node(lock.Ino); checkDaemonUser(c) != 0 && (n == nil || c.UID != n.UID) {
		return syscall.EPERM
	}
	if !f.mayKillHolder(c, lock.LockInfo) {
		return syscall.EPERM
	}

	user := "root"
	if c.UID != 0 {
		user = fmt.Sprintf("user %d", c.UID)
	}
	revoke := f.host.Revoke
	if strings.HasSuffix(name, ForceSuffix) {
		revoke = f.host.RevokeByForce
	}
	return revoke(c, lock.LockInfo, "revoked by "+user+" on "+f.host.Name())
}

// mayKillHolder reports whether the caller may revoke a lock, as far as fences are concerned.
// Revoking a fenced lock kills its holder, so only root and the holder's own user may do so. Owning
// the file is not enough.
func (f *FS) mayKillHolder(c *lockd.Call, l *lockd.LockInfo) bool {
	return c.UID == 0 || c.UID == l.UID || f.host.View().FenceOf(l.Ino, l.Mode) == state.NoFence
}
