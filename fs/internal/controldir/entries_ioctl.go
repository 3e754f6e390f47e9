package controldir

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// maxEntriesScanned limits the combined number of directory entries and locks that one
// ioc.CmdEntries call examines.
const maxEntriesScanned = 1024

// typicalEntrySize is a generous estimate of the size of one lock's description, in bytes.
const typicalEntrySize = 1 << 10

// DescribeEntries handles the ioc.CmdEntries ioctl on a directory under .lockfs/held or
// .lockfs/waiting. The ioctl describes the locks listed in that directory in bulk, so that a
// program need not read one file per lock. The entries parameter is the directory's listing, as
// returned by List.
func (f *FS) DescribeEntries(c *lockd.Call, id uint64, entries []fuse.DirEntry, payload, reply []byte) syscall.Errno {
	node, _ := f.nodes.Get(id)
	dir, isLockDir := node.(locksDir)
	if !isLockDir {
		return syscall.ENOTTY
	}
	request, err := ioc.DecodeEntries(payload)
	if err != nil || len(reply) < ioc.ValueSize {
		return syscall.EINVAL
	}

	c.ParkOnce() // not serialized per user, because reading a process's command line can hang
	visible, lister := f.options.Permissions.VisibilityOf(c), f.host.NewLister()
	text := make(keyValueLines, 0, min(len(entries)*typicalEntrySize, ioc.MaxEntriesText+typicalEntrySize))
	next := uint64(request.Next)

	for looks := 0; next < uint64(len(entries)) && looks < maxEntriesScanned; next++ {
		prefix, locks := dir.locksOfName(f, c, visible, lister, entries[next].Name)
		looks += 1 + len(locks)
		start := len(text)
		for i := 0; i < len(locks) && len(text) <= ioc.MaxEntriesText; i++ {
			text.add("entry", prefix+locks[i].fileName)
			f.describeLock(&text, c, lister, locks[i].LockInfo)
		}
		if len(text) > ioc.MaxEntriesText {
			if text = text[:start]; start > 0 {
				break // the next call starts with this name
			}
		}
	}

	if next >= uint64(len(entries)) {
		next = 0
	}
	ioc.Entries{Next: uint32(next), Text: string(text)}.Encode(reply)
	return 0
}

// locksOfName returns the locks listed under one name in d, a directory under .lockfs/held or
// .lockfs/waiting.
//
// If d mirrors a directory of the tree, each file in that directory appears as a subdirectory with
// one entry per lock. locksOfName then returns all of the file's locks, with the prefix "NAME/". It
// checks the user's permission itself, because the kernel has not checked access to the
// subdirectory. For any other d, the name denotes a single lock.
func (d locksDir) locksOfName(f *FS, c *lockd.Call, visible permission.Visibility, lister *lockd.Lister, name string) (prefix string, locks []namedLock) {
	v := f.host.View()
	n := v.Node(d.ino)
	if n == nil || name == "." || name == ".." || name == state.LockName {
		return "", nil
	}
	if !n.Dir || d.isDirLock {
		if lock, ok := (lockInfoFile{dir: d, name: name}).find(f, c); ok {
			locks = append(locks, lock)
		}
		return "", locks
	}
	child := v.Lookup(d.ino, name)
	isVisibleFile := child != nil && !child.Dir && visible.CanStat(child.Ino)
	// Skip files with a crowd of locks, which would not fit in the reply.
	if isVisibleFile && !f.host.IsCrowded(child.Ino) {
		return name + "/", locksDir{ino: child.Ino, showsWaiters: d.showsWaiters}.locks(f, lister)
	}
	return "", nil
}
