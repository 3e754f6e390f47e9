package fs

import (
	"cmp"
	"strings"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// nameRules says what a name in a directory stands for, and whether a new file may have it.
type nameRules struct {
	*core
	inspector *lockInspector
	creators  scratchCreators
}

// scratchCreators is what nameRules needs from scratchFiles, which itself depends on it.
type scratchCreators interface {
	isOfCreator(ino uint64, l *lockd.Lock) bool
}

// isControlEntry reports whether a name in a directory is .lockfs itself or lies below it.
func isControlEntry(parent uint64, name string) bool {
	return nodeid.IsControl(parent) || (parent == rootIno && name == controlName)
}

// parseAliasIn is like alias.Parse, except that a file with exactly the given name takes precedence
// over the alias. This is because programs that know nothing about lockfs may use names such as
// site@nl. In the posix view, no name is an alias.
//
// In a sticky directory, an alias that has the create option always takes precedence. Without this
// rule, one user could create a file with that name, and other users would open the file and get no
// lock.
func (nr *nameRules) parseAliasIn(parent uint64, name string) (base string, a alias.Alias, errno syscall.Errno) {
	if !nr.rules.hasAliases || strings.IndexByte(name, '@') < 0 {
		return name, alias.Alias{}, 0
	}
	view := nr.host.View()
	base, a, errno = alias.Parse(name)
	if a.Create && errno == 0 && permission.IsSticky(view.Node(parent)) {
		return base, a, 0
	}
	if n := view.Lookup(parent, name); n != nil && !isAliasOfOtherUser(view, parent, name, n.UID) {
		return name, alias.Alias{}, 0
	}
	return base, a, errno
}

// isAliasOfOtherUser reports whether the given user is forbidden to shadow an alias with a real
// file of the same name. In a sticky directory, a user may shadow the aliases of a file only if
// they could also remove it. Otherwise they could make other users open the wrong file and silently
// get no lock.
//
// If the result is true, the user cannot create the name. If they already own a file with that
// name, the alias takes precedence.
func isAliasOfOtherUser(view *state.View, parent uint64, name string, uid uint32) bool {
	base, a, errno := alias.Parse(name)
	if a.Kind == 0 || errno != 0 {
		return false
	}
	if dir := view.Node(parent); !permission.IsSticky(dir) || uid == 0 || uid == dir.UID {
		return false
	}
	n := view.Lookup(parent, base)
	isFileOfOtherUser := n != nil && n.UID != uid
	return a.Create || base == lockName || isFileOfOtherUser
}

// shadowedDirName is the name under which a real directory named .lock appears, where that name is
// reserved. Programs such as rm -r need a way to reach its contents.
const shadowedDirName = controldir.ShadowedDirName

// isShadowedDir reports whether a name in a directory stands for a real directory named .lock. A
// real entry named shadowedDirName takes precedence.
func (nr *nameRules) isShadowedDir(view *state.View, parent uint64, name string) bool {
	if name != shadowedDirName || !nr.isLockName(lockName) || nr.rules.hasDomains {
		return false
	}
	n := view.Lookup(parent, lockName)
	return n != nil && n.Dir && view.Lookup(parent, name) == nil
}

// findNode looks up a name in a directory, and returns its node ID and node. The name must not be
// an alias. For .lock, the returned node is the directory itself. The node is nil if the name does
// not exist.
func (nr *nameRules) findNode(view *state.View, parent uint64, name string) (uint64, *state.Node) {
	if nr.isLockName(name) {
		dir := view.Node(parent)
		if dir == nil || !dir.Dir {
			return 0, nil
		}
		return parent | nodeid.LockFileBit, dir
	}
	if nr.isShadowedDir(view, parent, name) {
		name = lockName
	}
	n := view.Lookup(parent, name)
	if n == nil {
		return 0, nil
	}
	return n.Ino, n
}

// checkName returns an error for names that cannot be created, removed or renamed: EPERM for lock
// files and .lockfs, EINVAL for aliases (even malformed ones), and ENAMETOOLONG for names that are
// too long.
func (nr *nameRules) checkName(parent uint64, name string) syscall.Errno {
	if isControlEntry(parent, name) || nr.isLockName(name) || nr.isShadowedDir(nr.host.View(), parent, name) {
		return syscall.EPERM
	}
	if _, a, _ := nr.parseAliasIn(parent, name); a.Kind != 0 {
		return syscall.EINVAL
	}
	if uint64(len(name)) > nr.host.View().Limits().NameLen {
		return syscall.ENAMETOOLONG
	}
	return 0
}

// isMistakenAlias reports whether a new file must not get a name, because that name was plainly
// meant as an alias of an existing one. A file that already has such a name keeps working.
func (nr *nameRules) isMistakenAlias(parent uint64, name string) bool {
	mistaken := alias.Mistaken
	if !nr.rules.hasAliases {
		mistaken = alias.MistakenWithoutAliases
	}
	base, isMistaken := mistaken(name)
	if !isMistaken {
		return false
	}
	view := nr.host.View()
	_, intended := nr.findNode(view, parent, base)
	return intended != nil && view.Lookup(parent, name) == nil
}

// checkCreation returns the error that creating the file with MKNOD would produce, including the
// checks that the kernel would have made first.
func (nr *nameRules) checkCreation(c *lockd.Call, dir *state.Node, name string) syscall.Errno {
	locks := 1
	if nr.rules.hasDomains {
		locks++ // in the dlmfs view, the name needs a lock too
	}
	if errno := cmp.Or(nr.checkName(dir.Ino, name), nr.rules.checkNewName(name, false, dir.Ino == rootIno)); errno != 0 {
		return errno
	}
	if errno := nr.checkKeyName(dir.Ino, name); errno != 0 {
		return errno
	}
	switch {
	case nr.options.Restrictions.ReadOnly:
		return syscall.EROFS
	case !nr.permissions.MayMakeFilesIn(c, dir):
		return syscall.EACCES
	case !nr.host.HasCapacityForLocks(c.UID, locks):
		return syscall.ENOLCK
	}
	return errno(nr.host.Memory().Check(c.UID, fileBytes), lockCall)
}

// mayOpenExisting reports whether a process that tried to create a file may be given the existing
// file n instead. The kernel assumes that the file is new, and so lets the process open it in any
// access mode without a check. The process must therefore have both read and write permission.
func (nr *nameRules) mayOpenExisting(h *fuse.InHeader, n *state.Node) bool {
	return !n.Dir && !n.Symlink && nr.permissions.OnFile(nr.call(h, nil), n, 0) == permission.All
}

// isProtectedByStickyBit reports whether the sticky bit of dir keeps a user from removing its entry
// n. It makes no exception for root.
func isProtectedByStickyBit(dir, n *state.Node, uid uint32) bool {
	return permission.IsSticky(dir) && uid != n.UID && uid != dir.UID
}
