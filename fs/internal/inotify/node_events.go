package inotify

import (
	"golang.org/x/sys/unix"
)

// touch emits the inotify events in s.Events for the node s.Entry. They reach the watchers of that
// node and of its parent directory.
func (r *Emitter) touch(s *Step, cached cachedNodes) error {
	node, events := s.Entry.Ino, s.Events
	var err error
	if events&LinkCount != 0 {
		if events &^= LinkCount; r.mount.HasNode(node) {
			_ = r.emitByNumber(node, Attrib) // fails if this mount has removed the node
		}
	}
	if events&MoveSelf != 0 {
		if events &^= MoveSelf; r.mount.HasNode(node) && r.callByNumber(node, r.moveSelf) != nil {
			events |= Attrib
		}
	}

	for range maxAttempts { // retry, because the node may be renamed concurrently
		if err = r.touchOnce(s, events, cached); err == nil || r.isStopped() || !r.hasCurrentStep() {
			break
		}
	}
	return err
}

func (r *Emitter) touchOnce(s *Step, events Events, cached cachedNodes) error {
	node := s.Entry.Ino
	name, hasName := r.tree.NameOf(node)
	switch {
	case events == 0:
		return nil
	case node == r.tree.Root():
		return r.emitAt(namePath{name: "."}, events)
	case !s.Name.isNone() && s.Name != name:
		if r.mount.HasNode(node) {
			// This fails for a directory that still exists. That is harmless, because the
			// directory's Move step emits IN_ATTRIB for it.
			_ = r.emitByNumber(node, events)
		}
		if r.isCached(cached, s.Name.Parent) {
			return r.emitAtStagedName(s.Name, r.entryOf(node), events)
		}
	case hasName && (r.isCached(cached, name.Parent) || r.mount.HasNode(node)):
		return r.emitAt(r.pathOfName(name), events)
	case r.mount.HasNode(node):
		_ = r.emitByNumber(node, events) // fails if this mount has removed the node
	}
	return nil
}

// entryOf returns a node's inode number and type. It also works for a deleted node whose
// IN_DELETE_SELF has not been emitted yet.
func (r *Emitter) entryOf(node uint64) Entry {
	isDir := r.tree.IsDir(node)
	r.mu.Lock()
	defer r.mu.Unlock()
	return Entry{Ino: node, Dir: isDir || r.backlog.deletedNodes[node].Dir}
}

// emitByNumber emits events to the watchers of a node, but not to the watchers of its directory. It
// reaches the node by inode number instead of by name.
func (r *Emitter) emitByNumber(node uint64, events Events) error {
	return r.callByNumber(node, func(uint64) error { return r.emitAt(namePath{name: r.mount.PathByNumber(node)}, events) })
}

// callByNumber runs a callback that accesses a node by inode number, and retries once if the node
// has just been deleted. The file system can find a deleted node only after the Emitter has
// recorded the deletion, which can lag slightly. callByNumber therefore waits for the Emitter to
// catch up before retrying.
func (r *Emitter) callByNumber(node uint64, call func(node uint64) error) error {
	err := call(node)
	if _, hasName := r.tree.NameOf(node); err != nil && !hasName {
		r.tree.AwaitChanges()
		err = call(node)
	}
	return err
}

// emitAtStagedName emits events to the watchers of a name's directory, but not to those of the file
// itself. It temporarily makes the name resolve to a placeholder inode, and generates the events on
// that inode. This works even if the real file has been renamed or removed.
func (r *Emitter) emitAtStagedName(n Name, e Entry, events Events) error {
	setStaged := func(e *Entry) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.stagedEntry = e
	}
	r.mount.DropName(n.Parent, n.Name)
	setStaged(&e)
	defer setStaged(nil)
	return r.emitAt(r.pathOfName(n), events)
}

// moveSelf emits IN_MOVE_SELF and IN_ATTRIB to a node's watchers. It gives the node a second name,
// which only the Emitter can see, and then renames that. The kernel allows a directory only one
// name, so moveSelf fails for a directory unless it has been deleted.
func (r *Emitter) moveSelf(node uint64) error {
	return r.callAt(namePath{}, func(root, _ int) error {
		path := r.mount.PathByNumber(node)
		if err := emitEvents(root, path, Attrib); err != nil {
			return err
		}
		err := unix.Renameat(root, path, root, r.mount.UnwatchedPath())
		// This lookup makes the kernel drop the new name, which would otherwise delay
		// IN_DELETE_SELF.
		_ = unix.Fstatat(root, r.mount.UnwatchedPath(), new(unix.Stat_t), unix.AT_SYMLINK_NOFOLLOW)
		return err
	})
}

func (r *Emitter) emitAt(p namePath, events Events) error {
	return r.callAt(p, func(_, dir int) error { return emitEvents(dir, p.name, events) })
}

// emitEvents makes the system calls that emit events for a name in a directory. It runs on the
// Emitter's thread. The kernel emits IN_ATTRIB when both timestamps are set, and IN_MODIFY when
// only the mtime is set (see fsnotify_change).
func emitEvents(dir int, name string, events Events) (err error) {
	now, omit := unix.Timespec{Nsec: unix.UTIME_NOW}, unix.Timespec{Nsec: unix.UTIME_OMIT}
	if events&Modify != 0 {
		err = unix.UtimesNanoAt(dir, name, []unix.Timespec{omit, now}, unix.AT_SYMLINK_NOFOLLOW)
	}
	if events&Attrib != 0 && err == nil {
		err = unix.UtimesNanoAt(dir, name, []unix.Timespec{now, now}, unix.AT_SYMLINK_NOFOLLOW)
	}
	if events&CloseWrite == 0 || err != nil {
		return err
	}

	// O_NONBLOCK keeps the open from waiting for an fcntl(2) file lease.
	fd, err := unix.Openat(dir, name, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil { // the file is being executed, for example
		return emitEvents(dir, name, Attrib)
	}
	return unix.Close(fd)
}
