package permission

import (
	"syscall"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// fallbackUmask is used for a caller whose umask the daemon cannot read. It is the usual one. A
// stricter one would hide the members and values of every container from other users' watches, which
// leave out what they may not read.
const fallbackUmask = 0o022

// NewFilePerm returns the mode of a file that the daemon creates for a caller, such as a key, a slot
// or a member. It is the directory's read and write bits, less the caller's umask.
//
// The umask takes nothing from those who may write the directory. They must be able to wait for the
// file's lock, and they could have created the file first, with any mode. That does not hold in a
// sticky directory, whose users are meant to be protected from each other.
func NewFilePerm(dir *state.Node, c *lockd.Call) uint32 {
	perm := dir.Perm & 0o666
	if !NeedsUmask(dir) {
		return perm
	}
	return perm &^ (UmaskOf(c) & maskableBits(dir))
}

// NeedsUmask reports whether the mode of a new file in dir depends on its creator's umask.
func NeedsUmask(dir *state.Node) bool { return maskableBits(dir) != 0 }

// maskableBits returns the bits of a new file's mode that a umask can clear.
func maskableBits(dir *state.Node) uint32 {
	perm := dir.Perm & 0o666
	if IsSticky(dir) {
		return perm
	}
	writeBits := perm & 0o222
	return perm &^ (writeBits | writeBits<<1)
}

// UmaskOf returns a caller's umask.
func UmaskOf(c *lockd.Call) uint32 {
	if c.Umask != nil {
		return c.Umask()
	}
	return ReadUmask(c.PID)
}

// ReadUmask reads a thread's umask from /proc. The result holds for one request only, because a
// program can change its umask at any time.
func ReadUmask(thread uint32) uint32 {
	umask, isKnown := process.Umask(thread)
	if !isKnown {
		return fallbackUmask
	}
	return umask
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
