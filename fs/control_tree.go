package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// treeDir is a directory of .lockfs/tree. It repeats a directory of the tree: its subdirectories and, as `.lock`, its lock file. In the view
// posix there is no other way to that file, because DIR/.lock is an ordinary name there.
type treeDir struct{ ino uint64 }

// attr gives the directory the permissions of the tree's directory, so that a program reaches the same lock files as in another view.
func (d treeDir) attr(f *FS, a *fuse.Attr) bool {
	n := f.host.View().Node(d.ino)
	if n == nil {
		return false
	}
	a.Mode, a.Uid, a.Gid = syscall.S_IFDIR|n.Perm&(0o555|syscall.S_ISVTX), n.UID, n.GID
	return true
}

func (d treeDir) lookup(f *FS, name string) (controlNode, bool) {
	if name == lockName {
		return lockFileOf(d), true
	}
	n := f.host.View().Lookup(d.ino, name)
	if n == nil || !n.Dir {
		return nil, false
	}
	return treeDir{n.Ino}, true
}

func (d treeDir) list(f *FS) []fuse.DirEntry {
	entries := []fuse.DirEntry{controlEntry(lockName, false, d.ino|lockBit)}
	for n := range f.host.View().ReadDir(d.ino, "") {
		if n.Dir && n.Name != lockName {
			entries = append(entries, controlEntry(n.Name, true, n.Ino))
		}
	}
	return entries
}

// lockFileOf is the lock file of a directory. It is the only file below .lockfs that is not a control node.
type lockFileOf struct{ ino uint64 }

func (l lockFileOf) attr(f *FS, a *fuse.Attr) bool {
	n := f.host.View().Node(l.ino)
	if n != nil {
		f.fillAttr(a, l.ino|lockBit, n)
	}
	return n != nil
}

func (f *FS) replyLockFile(l lockFileOf, out *fuse.EntryOut) fuse.Status {
	n := f.host.View().Node(l.ino)
	if n == nil {
		return fuse.ENOENT
	}
	f.fillEntry(out, l.ino|lockBit, n)
	return fuse.OK
}
