package controldir

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// treeDir is a directory under .lockfs/tree. It mirrors a directory in the tree, showing its
// subdirectories and its lock file, `.lock`. In the `posix` view this is the only way to reach a
// directory's lock file, because DIR/.lock is an ordinary name there.
type treeDir struct{ ino uint64 }

// attr copies the permissions of the real directory that d represents. Reaching a directory's .lock
// file through .lockfs/tree therefore takes the same permissions as reaching it directly.
func (d treeDir) attr(f *FS, _ *lockd.Call, a *fuse.Attr) bool {
	n := f.host.View().Node(d.ino)
	if n == nil {
		return false
	}
	a.Mode = syscall.S_IFDIR | n.Perm&(0o555|syscall.S_ISVTX)
	a.Uid = n.UID
	a.Gid = n.GID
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

// dirLockFile is a `.lock` file under .lockfs/tree, through which a program locks the directory. It
// belongs to the replicated tree, unlike all other files under .lockfs, which this package serves
// itself.
type dirLockFile struct{ ino uint64 }

// attr exists only to satisfy the controlNode interface. The attributes of a dirLockFile are filled
// in by the caller of [FS.Lookup].
func (dirLockFile) attr(*FS, *lockd.Call, *fuse.Attr) bool { return false }
