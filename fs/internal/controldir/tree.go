package controldir

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// treeDir is a directory of .lockfs/tree. It repeats a directory of the tree: its subdirectories
// and, as `.lock`, its lock file. In the view posix there is no other way to that file, because
// DIR/.lock is an ordinary name there.
type treeDir struct{ ino uint64 }

// attr gives the directory the permissions of the tree's directory, so that a program reaches the
// same lock files as in another view.
func (d treeDir) attr(f *FS, _ *lockd.Call, a *fuse.Attr) bool {
	n := f.host.View().Node(d.ino)
	if n == nil {
		return false
	}
	a.Mode, a.Uid, a.Gid = syscall.S_IFDIR|n.Perm&(0o555|syscall.S_ISVTX), n.UID, n.GID
	return true
}

func (d treeDir) lookup(f *FS, name string) (controlNode, bool) {
	if name == state.LockName {
		return dirLockFile(d), true
	}
	n := f.host.View().Lookup(d.ino, name)
	if n == nil || !n.Dir {
		return nil, false
	}
	return treeDir{n.Ino}, true
}

func (d treeDir) list(f *FS) []fuse.DirEntry {
	entries := []fuse.DirEntry{dirEntry(state.LockName, false, d.ino|nodeid.LockFileBit)}
	for n := range f.host.View().ReadDir(d.ino, "") {
		if n.Dir && n.Name != state.LockName {
			entries = append(entries, dirEntry(n.Name, true, n.Ino))
		}
	}
	return entries
}

// dirLockFile is the lock file of a directory. It is the only file below .lockfs that is a node of
// the tree.
type dirLockFile struct{ ino uint64 }

// attr is never asked: see [FS.Lookup].
func (dirLockFile) attr(*FS, *lockd.Call, *fuse.Attr) bool { return false }
