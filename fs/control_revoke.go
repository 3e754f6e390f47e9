package fs

import (
	"fmt"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
)

// revokeLock answers UNLINK below .lockfs. The removal of the file of a held lock takes the lock from its process. Root, the daemon's own user
// and the owner of the resource may do this.
func (f *FS) revokeLock(c *lockd.Call, dir uint64, name string) fuse.Status {
	node, _ := f.controlIDs.get(dir)
	locks, ok := node.(lockDir)
	if !ok || locks.waiting {
		return fuse.EPERM
	}
	lock, ok := lockFile{dir: locks, name: name}.find(f)
	if !ok {
		return fuse.ENOENT
	}
	if f.options.Restrictions.ReadOnly {
		return readOnlyStatus
	}
	if n := f.host.View().Node(lock.Ino); checkDaemonUser(c) != 0 && (n == nil || c.UID != n.UID) {
		return fuse.EPERM
	}
	if !f.mayKillHolder(c, &lock.LockInfo) {
		return fuse.EPERM
	}
	user := "root"
	if c.UID != 0 {
		user = fmt.Sprintf("user %d", c.UID)
	}
	err := f.host.Revoke(c, &lock.LockInfo, "revoked by "+user+" on "+f.host.Name())
	return fuse.Status(errno(err, forTree))
}
