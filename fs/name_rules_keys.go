package fs

import (
	"errors"
	"strings"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/keyname"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// keyXattr marks an ordinary file that a package uses for a key with an escaped name, in a directory
// that does not check names. Nothing else would tell it from another program's file.
const keyXattr = "user.lockfs-key"

// isFileOfKey reports whether a package is known to use n, which may be nil.
func isFileOfKey(n *state.Node) bool {
	if n == nil {
		return false
	}
	_, isMarked := n.Xattr(keyXattr)
	return n.IsKeyFile() || isMarked
}

// checkKeyName refuses a file name that no key maps to, such as order:7, in an application's
// directory, or next to its key file. Whoever uses it means the key, and would otherwise hold it
// next to the application.
func (nr *nameRules) checkKeyName(parent uint64, name string) syscall.Errno {
	if !keyname.IsUnescaped(name) || nr.rules.hasDomains {
		return 0
	}
	v := nr.host.View()
	dir, file := v.Node(parent), v.Lookup(parent, keyname.Of(name))
	if dir == nil || (!dir.ChecksKeyNames() && !isFileOfKey(file)) {
		return 0
	}
	nr.hostMounts.keyNameWarnings.Do(func() {
		nr.log.Warn("refused a name that no key maps to, in a directory of keys; use the key's file",
			"directory", v.Path(parent), "name", name, "file", keyname.Of(name))
	})
	return syscall.EINVAL
}

// checkNewKeyName is like checkKeyName for a file that the caller creates. It admits the hidden scratch
// files of rsync and of editors, which stand for no key.
func (nr *nameRules) checkNewKeyName(h *fuse.InHeader, name string) syscall.Errno {
	if strings.HasPrefix(name, ".") {
		nr.park(h)
		flags, _ := process.OpenFlags(h.Pid)
		if flags&(syscall.O_ACCMODE|syscall.O_EXCL) == syscall.O_RDWR|syscall.O_EXCL {
			return 0
		}
	}
	return nr.checkKeyName(h.NodeId, name)
}

// checkKeyFile is like checkKeyName for a request of l on an existing file.
func (nr *nameRules) checkKeyFile(ino uint64, l *lockd.Lock) syscall.Errno {
	n := nr.host.View().Node(ino)
	if n == nil || n.Dir || (strings.HasPrefix(n.Name, ".") && nr.creators.isOfCreator(ino, l)) {
		return 0
	}
	return nr.checkKeyName(n.Parent, n.Name)
}

// checkMisnamedFile refuses a package's request if another file has the key itself for a name. Such
// a file is older than the directory's set-up, or the directory has none.
//
// If names are checked, or the key's file stays, nobody can lock that file again, so only its
// present holders matter. Otherwise, it must not exist next to a key file. Each side checks that
// after creating its own file, so at least one of them sees the other's.
func (nr *nameRules) checkMisnamedFile(c *lockd.Call, a aliasNode) syscall.Errno {
	if a.Key == alias.NoKey || !strings.Contains(a.target.name, "%") {
		return 0
	}
	key, _ := keyname.Key(a.target.name)
	if !keyname.IsUnescaped(key) {
		return 0
	}
	if errno := nr.markFileOfKey(c, a.target); errno != 0 {
		return errno
	}

	v := nr.host.View()
	misnamed := v.Lookup(a.target.dir, key)
	if misnamed == nil || misnamed.Dir {
		return 0
	}
	errno := syscall.EEXIST
	if v.Node(a.target.dir).ChecksKeyNames() || a.Key == alias.KeptKey {
		if nr.isMisnamedFileFree(c, misnamed.Ino, a.Mode) {
			return 0
		}
		errno = nr.rules.busyErrno
	}
	nr.hostMounts.keyNameWarnings.Do(func() {
		nr.log.Warn("refused an application's key, because a file has the key's unescaped name; remove it, and use the key's file",
			"directory", v.Path(a.target.dir), "name", key, "file", a.target.name)
	})
	return errno
}

// isMisnamedFileFree reports whether a misnamed file has no holder that conflicts with mode. Its
// answer lasts: a host that could grant the file has first learned that the name is refused, and
// requestLock checks the name again after each grant.
func (nr *nameRules) isMisnamedFileFree(c *lockd.Call, ino uint64, mode queue.Mode) bool {
	if !nr.host.AwaitHostsWithLock(c, ino) {
		return false
	}
	nr.host.AskForHolders(c, ino)
	held := nr.inspector.summarizeLocks(c, ino).mode
	return !held.Valid() || queue.Compatible(held, mode)
}

// markFileOfKey sets keyXattr on a key's file if checkKeyName needs it. A user who may not write the
// file cannot mark it, or any reader could keep others from using a name.
func (nr *nameRules) markFileOfKey(c *lockd.Call, t aliasTarget) syscall.Errno {
	v := nr.host.View()
	n := v.Lookup(t.dir, t.name)
	if n == nil || n.Dir || n.Symlink || isFileOfKey(n) || v.Node(t.dir).ChecksKeyNames() {
		return 0
	}
	if nr.options.Restrictions.ReadOnly || !nr.permissions.OnFile(c, n, 0).Includes(permission.Write) {
		return 0
	}

	op := &statepb.SetXattr{Ino: n.Ino, Name: []byte(keyXattr), Value: []byte("1")}
	_, err := nr.host.Execute(c, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}})
	if errors.Is(err, state.NotFound) { // the request will create another file
		return 0
	}
	return errno(err, lockCall)
}
