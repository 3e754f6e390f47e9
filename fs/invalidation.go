package fs

import (
	"sync"
	"time"

	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/lockd/state"
)

// queueInvalidations queues the invalidations of the kernel's caches, and the inotify events, for the changes of one log entry. from[i]
// is the mount whose request made changes[i]. That mount's kernel updates its own cache when it gets the reply, and raises the events
// itself.
//
// It is called by the goroutine that applies the log, so it only queues.
func (f *FS) queueInvalidations(index uint64, changes []state.Change, from []any) {
	if f.invalidations == nil {
		return
	}
	visible := false
	for i := range changes {
		c := &changes[i]
		if f.isUnseen(c) {
			continue
		}
		own := f.isOwnChange(i, from)
		visible = visible || isVisibleChange(c)
		switch c.Kind {
		case state.NodeMade:
			if own || f.knownDirs.absentNames.has(c.Parent, c.Name, f.host.Now()) {
				f.invalidateName(index, c.Parent, c.Name, own)
			} else {
				f.invalidations.Inode(index, c.Parent, 0, 0)
			}
		case state.NodeRemoved:
			if !c.Unlinked {
				f.openNodes.noteEnd(f.hostMounts.endedNode(c.Ino))
			}
			if c.Parent != 0 {
				f.invalidateName(index, c.Parent, c.Name, own)
				f.invalidations.Inode(index, c.Ino, -1, 0)
			}
		case state.LinkRemoved:
			f.invalidateName(index, c.Parent, c.Name, own)
		case state.NodeMoved:
			f.invalidateName(index, c.Parent, c.Name, own)
			f.invalidateName(index, c.NewParent, c.NewName, own)
			f.invalidations.Inode(index, c.Ino, -1, 0)
		case state.AttrChanged, state.XattrChanged:
			f.invalidations.Inode(index, c.Ino, -1, 0)
			if f.isDir(c.Ino) {
				f.invalidations.Inode(index, c.Ino|lockBit, -1, 0)
			}
		case state.ValueCommitted, state.ValueInvalidated:
			f.invalidateValue(index, c, own)
		}
	}
	if f.raiser != nil && visible {
		f.raiser.AddChanges(index, func(t *inotify.ChangeBatch) { f.raiseChanges(t, changes, from) })
	}
	for i := range changes {
		if c := &changes[i]; c.Kind == state.NodeRemoved && c.Dir {
			f.knownDirs.remove(c.Ino)
		}
	}
}

// isUnseen reports whether a change only makes a name in a directory that the kernel does not have.
func (f *FS) isUnseen(c *state.Change) bool {
	return c.Kind == state.NodeMade && !f.knownDirs.has(c.Parent)
}

// isOwnChange reports whether a request of this mount made the change with that index.
func (f *FS) isOwnChange(i int, from []any) bool { return i < len(from) && from[i] == any(f) }

// invalidateValue makes the kernel drop the pages and attributes of a file and of its aliases. After the mount's own writes the kernel
// knows the file's size, but an alias has a size of its own.
func (f *FS) invalidateValue(index uint64, c *state.Change, own bool) {
	node, isOpen := f.fileOf(c.Ino), func() bool { return f.openNodes.isOpen(c.Ino) }
	var name invalidation.Name
	if n, ok := (raiserTree{f}).NameOf(node); ok {
		name = invalidation.Name{Parent: n.Parent, Name: n.Name}
	}
	if own && c.Kind == state.ValueCommitted || f.rules.fixedSize != 0 {
		f.invalidations.Inode(index, node, 0, 0)
	} else {
		f.staleSizes.add(node, isOpen)
		f.invalidations.Value(index, node, name)
	}
	if f.rules.fixedSize != 0 {
		return // the size never changes
	}
	for _, alias := range f.aliases.ofFile(node) {
		f.staleSizes.add(alias, isOpen)
		f.invalidations.Value(index, alias, name)
	}
}

// invalidateName makes the kernel look a name up again, and read the listing and attributes of its directory again.
//
// After a request of this mount the kernel does this itself. But it may still take over the answer to a GETATTR of the directory that was
// sent before the change. So the directory is invalidated all the same, a moment later and once for many names, because each time costs the
// next user of the directory a GETATTR.
//
// After a change from elsewhere the kernel must forget the name, not only expire it: the answer to a request in progress could make an
// expired name valid again. Then a new watch on the old file would never report anything, and an rmdir(2) of the name would make the
// kernel treat a directory as removed that still exists elsewhere.
func (f *FS) invalidateName(index, parent uint64, name string, own bool) {
	if own {
		f.changedDirs.add(parent, func(dir uint64) { f.invalidations.Inode(0, dir, 0, 0) })
		return
	}
	if !f.isLockName(name) { // else the name still leads to the lock file
		f.invalidations.Entry(index, parent, name, 0)
	}
	f.invalidations.Inode(index, parent, 0, 0)
}

// changedDirs collects the directories in which requests of this mount change names, for changedDirsTime.
type changedDirs struct {
	mu   sync.Mutex
	dirs map[uint64]struct{}
}

const changedDirsTime = 50 * time.Millisecond

// add adds a directory. At the end of the time it calls invalidate once for each directory.
func (c *changedDirs) add(dir uint64, invalidate func(dir uint64)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dirs == nil {
		c.dirs = make(map[uint64]struct{})
		time.AfterFunc(changedDirsTime, func() { c.flush(invalidate) })
	}
	c.dirs[dir] = struct{}{}
}

// flush calls invalidate for the directories so far.
func (c *changedDirs) flush(invalidate func(dir uint64)) {
	c.mu.Lock()
	dirs := c.dirs
	c.dirs = nil
	c.mu.Unlock()
	for dir := range dirs {
		invalidate(dir)
	}
}

// fileOf returns the node id of a resource's file: for a directory that of its .lock file.
func (f *FS) fileOf(ino uint64) uint64 {
	if f.isDir(ino) {
		return ino | lockBit
	}
	return ino
}

func (f *FS) isDir(ino uint64) bool {
	n := f.host.View().Node(ino)
	return n != nil && n.Dir
}

// sessionLost follows the loss of the host's session. The kernel keeps names and attributes no longer than the lease anyway, so only the
// pages of mappings are invalidated. Programs that poll a descriptor with byte-range locks are woken, because these locks are lost.
func (f *FS) sessionLost() {
	if f.invalidations == nil {
		return
	}
	for _, file := range f.handles.all() {
		if h, ok := file.(*handle); ok {
			f.invalidations.Inode(0, h.nodeID(), 0, 0)
			h.wakePollers()
		}
	}
	f.endLostRangeRequests()
}
