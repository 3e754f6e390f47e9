package fs

import (
	"maps"
	"slices"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/fusemount"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// Export returns what the next daemon needs of a suspended mount, and the descriptor of its device, which must go over with it. The host must
// be suspended too.
func (m *Mounted) Export() (h Handover, device int, err error) {
	f := m.fs
	var mount fusemount.Handover
	if mount, err = m.mount.Export(); err != nil {
		return Handover{}, -1, err
	}
	f.changedDirs.flush(func(dir uint64) { f.invalidations.Inode(0, dir, 0, 0) })
	h = Handover{
		Mount: mount, Loop: m.loop.Export(), View: f.rules.name,
		LastStaged: f.stagedCount.Load(), RangeOwners: f.rangeOwners.export(), StaleSizes: f.staleSizes.export(),
		StaleCalls: f.staleCalls.export(),
	}
	h.Removed = f.openNodes.exportRemoved(h.StaleCalls)
	if f.raiser != nil {
		h.Inotify = f.raiser.Export()
	}
	h.LastAlias = f.aliases.each(func(id uint64, a aliasNode, lookups uint64) {
		h.Aliases = append(h.Aliases, AliasHandover{
			ID: id, Lookups: lookups, Node: a.node, Kind: uint8(a.kind), Mode: a.mode, Wait: a.wait,
			Async: a.flags&ioc.Async != 0, Flags: a.flags,
		})
	})
	h.LastControl = f.controlIDs.each(func(id uint64, n controlNode, lookups uint64) {
		x := f.describeControlNode(n)
		x.ID, x.Lookups = id, lookups
		h.ControlNodes = append(h.ControlNodes, x)
	})
	if f.rules.hasDomains {
		h.DlmfsNames = f.hostMounts.dlmfsNames.export()
	}
	h.FileUses = f.handles.each(func(id uint64, file openFile, uid uint32) {
		x := FileHandover{ID: id, UID: uid}
		file.(interface{ export(*FS, *FileHandover) }).export(f, &x)
		h.Files = append(h.Files, x)
	})
	return h, m.mount.Device(), nil
}

func (h *handle) export(_ *FS, x *FileHandover) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	x.Handle = &HandleHandover{
		Node: h.nodeID(), Ino: h.ino, Thread: h.lock.Opener, Opened: h.lock.Opened, Rights: uint8(h.rights), Holder: h.holder,
		OwnMode: h.ownMode, Lock: h.lock.Export(),
	}
	if h.isSync() {
		x.Handle.Flags = syscall.O_SYNC
	}
	if w := h.work; w != nil {
		x.Handle.Reading, x.Handle.ReadTo = w.reading.value, w.reading.next
		x.Handle.Batch, x.Handle.Pieces, x.Handle.RangeOwners = w.batch.export(), w.pieces, w.rangeOwners
		x.Handle.InvalidatesAtClose = w.invalidatesAtClose
		if len(w.pieces) == 1 {
			x.Handle.NewValue = w.pieces[0].Bytes
		}
	}
	if n := h.notices; n != nil {
		x.Handle.PollKey = n.pollWaiters.Key()
		for _, notice := range n.queue {
			x.Handle.Notices = append(x.Handle.Notices, notice.Export())
		}
		x.Handle.DroppedNotices, x.Handle.Blocking, x.Handle.FailedErrno = n.dropped, n.blocking, int(errno(n.failed, forLock))
	}
}

func (b *batch) export() *BatchHandover {
	x := &BatchHandover{
		State: uint8(b.state), Base: b.base, BeforeLock: b.beforeLock, Data: b.data, Errno: int(b.failure), Writers: b.writers,
		UnknownWriter: b.unknownWriter,
	}
	if b.mtime != nil {
		x.HasTime, x.Time = true, *b.mtime
	}
	return x
}

func (d *dirHandle) export(f *FS, x *FileHandover) {
	d.mu.Lock()
	defer d.mu.Unlock()
	x.Dir = &DirHandover{Ino: d.ino, Entries: d.entries(f), Thread: d.opener, Opened: d.opened, LockID: d.lockID}
}

func (l *controlListing) export(_ *FS, x *FileHandover) { x.Dir = &DirHandover{Entries: l.entries} }

func (t *textFile) export(_ *FS, x *FileHandover) { x.Text = &TextHandover{t.text} }

func (s *noticeStream) export(_ *FS, x *FileHandover) {
	x.Stream = &StreamHandover{
		Ino: s.ino, UID: s.reader.uid, GID: s.reader.gid, NonBlocking: !s.block, PollKey: s.waiters.Key(), Rest: s.rest,
		Groups: s.reader.listGroups(), Subscription: s.subscription.Export(),
	}
}

func (s *commandStream) export(_ *FS, x *FileHandover) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x.Command = &CommandHandover{NonBlocking: !s.block, PollKey: s.waiters.Key(), Line: s.line, HasAnswer: s.command != nil}
	if s.command != nil {
		x.Command.Answer = s.command.answer
	}
	if s.reader != nil {
		x.Command.IsHistory, x.Command.UID, x.Command.GID, x.Command.Groups = true, s.reader.uid, s.reader.gid, s.reader.listGroups()
	}
}

func (s *snapshotStream) export(_ *FS, x *FileHandover) {
	x.Snapshot = &SnapshotHandover{Rest: s.rest, Offset: s.offset, Failed: s.err != nil}
}

func (o *rangeOwners) export() (list []RangeOwnerHandover) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for k, g := range o.grants {
		list = append(list, RangeOwnerHandover{k.ino, k.owner, g.session, g.pid})
	}
	return list
}

func (s *staleSizes) export() []uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Keys(s.due)), slices.Collect(maps.Keys(s.deferred)), slices.Collect(maps.Keys(s.updating)))
}

func (s *staleCalls) export() (list []StaleCallHandover) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for thread, call := range s.calls {
		x := StaleCallHandover{Thread: thread, Age: call.age(), AwaitedName: call.awaitedName}
		for i, l := range call.lookups {
			x.Lookups[i] = LookupHandover{l.Name, l.ino}
		}
		if k := call.kept; k != nil && k.lock.Mode() != queue.None {
			x.KeptIno, x.KeptLock = k.lock.Ino(), k.lock.Export()
		}
		list = append(list, x)
	}
	return list
}

func (o *openNodes) exportRemoved(calls []StaleCallHandover) (list []RemovedHandover) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.removed {
		list = append(list, RemovedHandover{exportNode(e.node), e.index})
	}
	for _, call := range calls {
		if e := o.recent.get(call.Lookups[1].Ino); e.node != nil {
			list = append(list, RemovedHandover{exportNode(e.node), e.index})
		}
	}
	return list
}

func (d *dlmfsNames) export() (list []DlmfsNameHandover) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for ino, n := range d.names {
		list = append(list, DlmfsNameHandover{Ino: ino, Removed: n.removed, Removals: n.removals, Lock: n.lock.Export()})
	}
	return list
}

// describeControlNode returns the place of a node below .lockfs.
func (f *FS) describeControlNode(n controlNode) (x ControlNodeHandover) {
	setLocks := func(d lockDir) {
		x.Entry, x.Ino, x.Own = heldName, d.ino, d.own
		if d.waiting {
			x.Entry = waitingName
		}
	}
	switch n := n.(type) {
	case controlRoot:
	case lockDir:
		setLocks(n)
	case lockFile:
		setLocks(n.dir)
		x.File = n.name
	case hostFile:
		x.Entry, x.File = hostsName, n.name
	case treeDir:
		x.Entry, x.Ino = treeName, n.ino
	default:
		for _, e := range f.controlRoot {
			if e.node == n {
				x.Entry = e.name
			}
		}
	}
	return x
}

// importControlNode returns the node that describeControlNode has described, or nil if this version has none.
func (f *FS) importControlNode(x ControlNodeHandover) controlNode {
	dir := lockDir{ino: x.Ino, waiting: x.Entry == waitingName, own: x.Own}
	switch {
	case x.Entry == "":
		return controlRoot{}
	case x.Entry == treeName:
		return treeDir{x.Ino}
	case x.Ino != 0 && x.File != "":
		return lockFile{dir: dir, name: x.File}
	case x.Ino != 0:
		return dir
	case x.Entry == hostsName && x.File != "":
		return hostFile{name: x.File}
	}
	n, _ := controlRoot{}.lookup(f, x.Entry)
	return n
}

func exportNode(n *state.Node) *NodeHandover {
	return &NodeHandover{
		Ino: n.Ino, Parent: n.Parent, Name: n.Name, Perm: n.Perm, UID: n.UID, GID: n.GID,
		Dir: n.Dir, Invalid: n.Invalid, Ephemeral: n.Ephemeral, Atime: n.Atime, Mtime: n.Mtime, Ctime: n.Ctime,
		Generation: n.Generation, Value: n.Value, Xattrs: n.Xattrs, Symlink: n.Symlink,
	}
}
