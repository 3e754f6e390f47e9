package fs

import (
	"math"
	"time"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/fusemount"
	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd/state"
)

// Programs that watch files on this mount with inotify(7) also get events for changes made
// elsewhere. Package inotify emits them by making system calls on the mount. This file reports the
// changes to its Emitter, and daemon_requests.go handles the resulting requests.

// newEmitter creates the mount's inotify emitter. On failure, it logs a warning and returns nil.
func (f *FS) newEmitter(m *fusemount.Mount, l *conn.Loop) *inotify.Emitter {
	r, err := inotify.New(inotify.Options{Mount: emitterMount{m, l}, Tree: emitterTree{f}, Logger: f.log})
	if err != nil {
		f.log.Warn("inotify will not report changes made on other hosts", "err", err)
		return nil
	}
	return r
}

// emitterMount implements [inotify.Mount].
type emitterMount struct {
	*fusemount.Mount
	loop *conn.Loop
}

func (m emitterMount) PathByNumber(node uint64) string { return pathByNumber(node) }

func (m emitterMount) UnwatchedPath() string { return controlName + "/" + unwatchedName }

func (m emitterMount) HasNode(node uint64) bool { return m.loop.HasInode(node) }

func (m emitterMount) DropName(parent uint64, name string) {
	_ = m.loop.InvalEntry(parent, name, 0) // fails only after unmounting
}

func (m emitterMount) AwaitInvalidations(index uint64, stop <-chan struct{}) {
	m.loop.Invalidations().Wait(index, stop, time.Duration(math.MaxInt64))
}

// emitterTree implements [inotify.Tree].
type emitterTree struct{ fs *FS }

func (t emitterTree) Root() uint64 { return rootIno }

func (t emitterTree) NameOf(node uint64) (inotify.Name, bool) {
	n := t.fs.host.View().Node(nodeid.Resource(node))
	switch {
	case n == nil:
		return inotify.Name{}, false
	case nodeid.IsLockFile(node) && t.fs.isLockName(lockName):
		return inotify.Name{Parent: n.Ino, Name: lockName}, true
	case nodeid.IsLockFile(node), n.Parent == 0, t.fs.isLockName(n.Name):
		return inotify.Name{}, false
	}
	return inotify.Name{Parent: n.Parent, Name: n.Name}, true
}

func (t emitterTree) LinksOf(node uint64) (names []inotify.Name) {
	if n := t.fs.host.View().Node(nodeid.Resource(node)); n != nil {
		for _, name := range n.Links {
			if !t.fs.isLockName(name) {
				names = append(names, inotify.Name{Parent: n.Parent, Name: name})
			}
		}
	}
	return names
}

func (t emitterTree) IsDir(node uint64) bool { return !nodeid.IsLockFile(node) && t.fs.isDir(node) }

func (t emitterTree) AwaitChanges() { t.fs.host.AwaitObservers(func() {}) }

// noteNameSeen tells the inotify emitter that a program has learned that the name exists.
func (f *FS) noteNameSeen(parent uint64, name string) {
	if f.emitter != nil {
		f.emitter.NoteSeen(inotify.Name{Parent: parent, Name: name})
	}
}

// isVisibleChange reports whether a change may cause inotify events.
func isVisibleChange(c *state.Change) bool {
	return c.Kind.ChangesTree() || c.Kind == state.DeadlockFound
}

// emitChanges queues the inotify events for the changes of one log entry. It skips changes made
// through this mount, because the kernel has already emitted their events. If a local program has
// created, removed or moved a name, the events still queued for that name are dropped, since they
// would arrive out of order.
func (f *FS) emitChanges(t *inotify.EntryChanges, changes []state.Change, from []any) {
	f.emitSnapshotMoves(t, changes)
	former := formerNames(changes, f.currentNames)
	var replaced *state.Change // the removal of the name that the next move overwrites
	for i := range changes {
		c := &changes[i]
		own := f.isOwnChange(i, from)
		if c.Name == lockName || c.NewName == lockName {
			c = f.changeWithoutHiddenName(*c)
		}
		name := inotify.Name{Parent: c.Parent, Name: c.Name}
		newName := inotify.Name{Parent: c.NewParent, Name: c.NewName}
		entry := inotify.Entry{Ino: c.Ino, Dir: c.Dir}
		if !own && !c.Dir && changesNames(changes, i) {
			t.FinishWrites(former[i], c.Ino)
		}

		switch {
		case c.Kind == state.DeadlockFound:
			f.emitDeadlock(t, c.ID)
		case own && c.Kind == state.NodeMoved:
			t.MarkEmitted(name)
			t.MarkEmitted(newName)
		case own && addsOrRemovesName(c):
			t.MarkEmitted(name)
		case own, f.isInUnknownDir(c):
		case c.Kind == state.NodeCreated:
			t.AddName(name, entry)
		case c.Kind == state.NodeRemoved, c.Kind == state.LinkRemoved:
			if isReplaced(c, changes[i+1:]) {
				replaced = c
			} else {
				f.emitRemoval(t, c, false)
			}
		case c.Kind == state.NodeMoved:
			if c.Session == 0 {
				name = inotify.Name{} // see emitSnapshotMoves
			}
			t.MoveName(name, newName, entry, replaced != nil)
			if replaced != nil {
				f.emitRemoval(t, replaced, true)
				replaced = nil
			}
		case c.Kind == state.AttrChanged && c.Closed:
			t.AddClose(former[i], f.fileOf(c.Ino))
		case changesLinkCount(changes, i):
			t.AddLinkCount(c.Ino)
		case c.Kind == state.AttrChanged, c.Kind == state.XattrChanged:
			f.emitAttrChange(t, c, former[i])
		case c.Kind == state.ValueInvalidated:
			t.AddEventUnder(former[i], f.fileOf(c.Ino), inotify.Attrib)
		case c.Kind == state.ValueCommitted && c.InPlace:
			t.AddWrite(former[i], f.fileOf(c.Ino), inotify.Modify)
		case c.Kind == state.ValueCommitted:
			t.AddValue(former[i], f.fileOf(c.Ino))
		}
	}
}

func addsOrRemovesName(c *state.Change) bool {
	return c.Kind == state.NodeCreated || c.Kind == state.NodeRemoved || c.Kind == state.LinkRemoved
}

// emitAttrChange queues the inotify events for an attribute change. If the file was open for
// writing at the time, as with touch(1), the change is treated like a write. That way watchers also
// get IN_CLOSE_WRITE, even though the log does not record the close.
func (f *FS) emitAttrChange(t *inotify.EntryChanges, c *state.Change, names []inotify.Name) {
	events := inotify.Attrib
	if c.MtimeOnly {
		events |= inotify.Modify
	}
	t.AddEventUnder(names, c.Ino, events)
	if file := f.fileOf(c.Ino); c.InPlace && file == c.Ino {
		t.AddWrite(names, file, inotify.Attrib)
	} else if c.InPlace {
		t.AddWrite(nil, file, inotify.Attrib) // a directory's .lock file
	}
}

// emitSnapshotMoves queues a removal event for the old name of each node that turns out to have
// moved when the host loads a snapshot. A snapshot does not say who made a move, so these changes
// have a Session of 0. The order of the moves is unknown too, and two files may even have swapped
// names. All old names are therefore removed before any new name is added.
func (f *FS) emitSnapshotMoves(t *inotify.EntryChanges, changes []state.Change) {
	for i := range changes {
		c := &changes[i]
		isSnapshotMove := c.Kind == state.NodeMoved && c.Session == 0
		if isSnapshotMove && !f.isLockName(c.Name) && !f.isLockName(c.NewName) {
			t.RemoveName(inotify.Name{Parent: c.Parent, Name: c.Name}, inotify.Entry{Ino: c.Ino, Dir: c.Dir})
		}
	}
}

// isReplaced reports whether a removal is the first half of a rename that overwrites the name. It
// finds the next name change in the same command, and checks whether that change is a move to the
// removed name.
func isReplaced(removal *state.Change, later []state.Change) bool {
	for i := range later {
		switch c := &later[i]; c.Kind {
		case state.NodeMoved:
			isToRemovedName := c.NewParent == removal.Parent && c.NewName == removal.Name
			return isToRemovedName && c.Name != lockName && c.NewName != lockName
		case state.NodeCreated, state.NodeRemoved, state.LinkRemoved, state.CommandDone:
			return false
		}
	}
	return false
}

// changeWithoutHiddenName rewrites a change that involves a tree entry named .lock, which the mount
// hides (see isLockName). A move from the hidden name becomes a creation, a move to it becomes a
// removal, and other changes to the name are dropped.
func (f *FS) changeWithoutHiddenName(c state.Change) *state.Change {
	from, to := f.isLockName(c.Name), f.isLockName(c.NewName)
	switch {
	case c.Kind == state.NodeMoved && from && !to:
		c.Kind = state.NodeCreated
		c.Parent = c.NewParent
		c.Name = c.NewName
	case c.Kind == state.NodeMoved && to && !from:
		c.Kind = state.NodeRemoved
		c.Unlinked = true
	case from && (c.Kind == state.NodeMoved || addsOrRemovesName(&c)):
		c.Kind = 0
	}
	return &c
}

// emitDeadlock queues IN_ATTRIB on each file involved in a deadlock.
func (f *FS) emitDeadlock(t *inotify.EntryChanges, id uint64) {
	for _, cycle := range f.host.View().Deadlocks() {
		if cycle.ID == id {
			for i := range cycle.Members {
				t.AddEvent(f.fileOf(cycle.Members[i].Wait.Ino), inotify.Attrib)
			}
		}
	}
}

// emitRemoval queues the inotify events for a removal. A name that was overwritten by a rename gets
// no IN_DELETE. If the file is still open on this mount, its IN_DELETE_SELF is left for
// emitLastClose to emit.
func (f *FS) emitRemoval(t *inotify.EntryChanges, c *state.Change, isReplaced bool) {
	entry := inotify.Entry{Ino: c.Ino, Dir: c.Dir}
	if c.Parent != 0 && !isReplaced {
		t.RemoveName(inotify.Name{Parent: c.Parent, Name: c.Name}, entry)
	}
	switch {
	case c.Kind != state.NodeRemoved:
	case f.openNodes.IsOpen(c.Ino):
		t.AddEvent(c.Ino, inotify.Attrib)
	default:
		entry.Symlink = c.Symlink
		t.DeleteNode(entry)
	}
}

// emitLastClose queues IN_DELETE_SELF for a removed file whose last descriptor on this mount has
// been closed.
func (f *FS) emitLastClose(ino uint64) {
	if f.emitter != nil {
		f.emitter.AddChanges(0, func(t *inotify.EntryChanges) { t.DeleteNode(inotify.Entry{Ino: ino}) })
	}
}
