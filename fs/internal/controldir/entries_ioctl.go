package controldir

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// maxEntriesScanned is the number of names and locks after which one call of ioc.CmdEntries returns.
const maxEntriesScanned = 1024

// typicalEntrySize is more than the text of most locks has.
const typicalEntrySize = 1 << 10

// DescribeEntries answers ioc.CmdEntries for an open directory, of which List has returned the
// entries.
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
	c.ParkOnce() // it takes no turn, since reading the command line of a process can hang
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
				break // the next call begins with this name
			}
		}
	}
	if next >= uint64(len(entries)) {
		next = 0
	}
	ioc.Entries{Next: uint32(next), Text: string(text)}.Encode(reply)
	return 0
}

// locksOfName returns the lock that has a name in d, or the locks below a name that stands for a
// file. prefix leads from d to their names. The kernel has not checked that the user may search d.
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
	// a crowd would not fit into the answer
	if child := v.Lookup(d.ino, name); child != nil && !child.Dir && visible.CanStat(child.Ino) && !f.host.IsCrowded(child.Ino) {
		return name + "/", locksDir{ino: child.Ino, showsWaiters: d.showsWaiters}.locks(f, lister)
	}
	return "", nil
}
