package permission

import (
	"syscall"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// fallbackUmask is used for a caller whose umask the daemon cannot read.
const fallbackUmask = 0o022

// NewFilePerm returns the mode of a file that the given thread creates through an alias. Anyone who
// may create the file must also be able to wait for its lock, so the mode is derived from the
// directory's. The umask applies only in a sticky directory, whose users are meant to be protected
// from each other.
func NewFilePerm(dir *state.Node, thread uint32) uint32 {
	perm := dir.Perm & 0o666
	if !IsSticky(dir) {
		return perm
	}
	umask, known := process.Umask(thread)
	if !known {
		umask = fallbackUmask
	}
	return perm &^ umask
}

// NewFileOwner returns the owner and group of a file created through an alias. The file copies its
// permission bits from the directory, and those bits should give access to the same users. The file
// therefore takes the directory's group. If root creates it, the file also takes the directory's
// owner, who could otherwise be locked out. A sticky directory follows the usual Unix rules
// instead.
func NewFileOwner(dir *state.Node, c *lockd.Call) (uid, gid uint32) {
	uid, gid = c.UID, c.GID
	if !IsSticky(dir) || dir.Perm&syscall.S_ISGID != 0 {
		gid = dir.GID
	}
	if !IsSticky(dir) && uid == 0 {
		uid = dir.UID
	}
	return uid, gid
}
