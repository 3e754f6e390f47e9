package controldir

import (
	"os"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
)

// controlNode is a file (controlFile) or directory (controlDir) under .lockfs. Implementations must
// be comparable, because equal nodes share a node ID.
type controlNode interface {
	// attr fills in the node's permissions, owner and times. On entry, the attributes are those of
	// a world-readable file. It returns false if the object that the node represents no longer
	// exists.
	attr(f *FS, c *lockd.Call, a *fuse.Attr) bool
}

// controlFile is a file under .lockfs. Its contents are captured when it is opened.
type controlFile interface {
	controlNode
	// checkOpen returns an error if the caller may not open the file with the given open(2) flags.
	checkOpen(c *lockd.Call, flags uint32) syscall.Errno
	open(f *FS, c *lockd.Call, flags uint32) (virtualfile.File, syscall.Errno)
}

// controlDir is a directory under .lockfs.
type controlDir interface {
	controlNode
	lookup(f *FS, name string) (controlNode, bool)
	// list returns the directory's entries, except for "." and "..". The dirEntry function explains
	// which inode numbers they should have.
	list(f *FS) []fuse.DirEntry
}

// publicFile is embedded in the types of control files that every user may read.
type publicFile struct{}

func (publicFile) attr(*FS, *lockd.Call, *fuse.Attr) bool { return true }

func (publicFile) checkOpen(_ *lockd.Call, flags uint32) syscall.Errno {
	return virtualfile.CheckReadOnly(flags)
}

// privateFile is embedded in the types of control files that only root and the daemon's own user
// may read.
type privateFile struct{}

func (privateFile) attr(_ *FS, _ *lockd.Call, a *fuse.Attr) bool {
	a.Mode, a.Uid = syscall.S_IFREG|0o400, DaemonUID
	return true
}

func (privateFile) checkOpen(c *lockd.Call, flags uint32) syscall.Errno {
	if errno := virtualfile.CheckReadOnly(flags); errno != 0 {
		return errno
	}
	return checkDaemonUser(c)
}

// DaemonUID is the user that this process runs as. That user can already access all of the
// process's data, so it is allowed to read the private control files and send commands.
var DaemonUID = uint32(os.Geteuid())

// checkDaemonUser rejects callers other than root and the daemon's own user. The kernel's
// permission check is not enough, because processes with certain capabilities bypass it.
func checkDaemonUser(c *lockd.Call) syscall.Errno {
	if c.UID != 0 && c.UID != DaemonUID {
		return syscall.EACCES
	}
	return 0
}

// fillAttr sets all of a node's attributes except the inode number. It returns false if the node no
// longer exists.
func (f *FS) fillAttr(c *lockd.Call, node controlNode, a *fuse.Attr) bool {
	*a = fuse.Attr{Nlink: 1, Blksize: virtualfile.BlockSize, Mode: syscall.S_IFREG | 0o444}
	if !node.attr(f, c, a) {
		return false
	}
	if a.Mode&syscall.S_IFMT == syscall.S_IFREG {
		virtualfile.ShowSize(a)
	}
	return true
}

// dirEntry builds a directory entry. Nodes under .lockfs get their inode numbers only at LOOKUP, so
// a listing cannot use those. Instead, pass the inode number of the resource that the entry
// represents, or 0. List replaces 0 with the listed directory's own number, because programs ignore
// entries with inode 0.
func dirEntry(name string, dir bool, ino uint64) fuse.DirEntry {
	mode := uint32(syscall.S_IFREG)
	if dir {
		mode = syscall.S_IFDIR
	}
	return fuse.DirEntry{Name: name, Mode: mode, Ino: ino}
}
