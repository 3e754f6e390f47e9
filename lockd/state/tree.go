package state

import (
	"bytes"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Special names that package fs provides.
const (
	// LockName is the name of each directory's lock file, except in the posix mount view. See
	// [View.ReservesLockName].
	LockName = ".lock"
	// ControlName is the control directory in the root. No node in the root can have this name.
	ControlName = ".lockfs"
)

// checkName returns OK if a directory may have an entry with this name. Otherwise it returns
// NameTooLong, Reserved or Invalid. A name is invalid if it is empty, "." or "..", or contains a
// slash or a NUL. An alias ("name@ex") counts as a plain name here; package fs never creates a node
// with such a name.
func (v *View) checkName(parent uint64, name []byte) Code {
	switch {
	case len(name) == 0 || string(name) == "." || string(name) == "..":
		return Invalid
	case uint64(len(name)) > v.limits.NameLen:
		return NameTooLong
	case bytes.IndexByte(name, '/') >= 0 || bytes.IndexByte(name, 0) >= 0:
		return Invalid
	case string(name) == LockName && v.ReservesLockName():
		return Reserved
	case parent == Root && string(name) == ControlName:
		return Reserved
	}
	return OK
}

// checkDirectory returns OK if the node is a directory, otherwise NotFound or NotDir.
func (s *State) checkDirectory(ino uint64) Code {
	n := s.cur.Node(ino)
	switch {
	case n == nil:
		return NotFound
	case !n.Dir:
		return NotDir
	}
	return OK
}

// findEntry returns the node with this name in a directory. If ino is not 0, the node must have
// that inode number.
func (s *State) findEntry(parent uint64, name []byte, ino uint64) (*Node, Code) {
	if code := s.checkDirectory(parent); code != OK {
		return nil, code
	}
	if code := s.cur.checkName(parent, name); code != OK {
		return nil, code
	}
	n := s.cur.Lookup(parent, string(name))
	switch {
	case n == nil:
		return nil, NotFound
	case ino != 0 && n.Ino != ino:
		return nil, Stale
	}
	return n, OK
}

// KeyHint is a bit in the Perm field of a Make command. It tells the hosts that the file is being
// created through an alias, for the sole purpose of locking it. The bit has no effect on the state,
// and every version of lockfs ignores the bits above 0o7777, so it needs no format level.
const KeyHint = 1 << 31

// ExclusiveHint is another such bit. It says that the file may have been created with O_EXCL, as
// programs do for a temporary file, or for one that replaces a file that they have just removed.
const ExclusiveHint = 1 << 30

func (s *State) makeNode(op *statepb.Make, done *Change) {
	done.Code = s.checkDirectory(op.Parent)
	if done.Code != OK {
		return
	}
	done.Code = s.cur.checkName(op.Parent, op.Name)
	if done.Code != OK {
		return
	}

	name := string(op.Name)
	if n := s.cur.Lookup(op.Parent, name); n != nil {
		done.Code, done.Ino = Exists, n.Ino
		if op.KeepsFile {
			s.keepFile(n, done.Session)
		}
		return
	}

	isSymlink := len(op.Target) > 0
	switch {
	case op.Link != 0:
		s.linkNode(op, done)
		return
	case s.cur.depth(op.Parent)+1 > s.cur.limits.Depth:
		done.Code = TooDeep
	case isSymlink && !isValidTarget(op.Target):
		done.Code = Invalid
	default:
		done.Code = s.cur.CheckCapacity(op.Uid, 1, len(op.Target))
	}
	if done.Code != OK {
		return
	}

	n := &Node{
		Ino: s.cur.nextIno, Parent: op.Parent, Name: name, Dir: op.Dir, Perm: op.Perm & 0o7777, UID: op.Uid, GID: op.Gid,
		Atime: s.commandTime, Mtime: s.commandTime, Ctime: s.commandTime, Contents: &noContents,
	}
	if isSymlink {
		n.Dir, n.Symlink = false, true
		n.SetContents(Contents{Value: op.Target})
	}
	if op.KeyFile && !n.Dir && !isSymlink {
		n.Ephemeral = true
		n.Invalid = true
	}

	s.cur.nextIno++
	s.setNode(n)
	s.addName(n, name)
	s.countEntry(n.Parent, 0, 1)
	s.touchDirectory(op.Parent)

	s.emit(Change{
		Kind: NodeCreated, Session: done.Session, Parent: op.Parent, Name: name, Ino: n.Ino, Dir: n.Dir,
		IsKey: op.Perm&KeyHint != 0, IsKeyFile: n.IsKeyFile(), IsExclusive: op.Perm&ExclusiveHint != 0,
	})
	if op.Lock && !isSymlink {
		s.lockNewNode(n, done.Session)
	}
	done.Ino = n.Ino
}

// touchDirectory updates the times of a directory whose entries changed.
func (s *State) touchDirectory(ino uint64) {
	n := *s.cur.Node(ino)
	n.Mtime = s.commandTime
	n.advanceCtime(s.commandTime)
	s.setNode(&n)
}

// lockNewNode grants the creating session EX on a new node and CW on its ancestors, if all of these
// can be granted immediately. Otherwise it grants nothing.
func (s *State) lockNewNode(n *Node, session uint64) {
	path := s.cur.Ancestors(s.pathBuf[:0], n.Parent)
	s.pathBuf = path
	if s.writableSession(session).Locks+uint64(len(path))+1 > s.cur.limits.HostLocks {
		return
	}
	for _, ino := range path {
		if !s.canRaise(ino, session, queue.CW) {
			return
		}
	}
	for _, ino := range path {
		s.raiseLock(ino, session, queue.CW)
	}
	s.raiseLock(n.Ino, session, queue.EX)
}

func (s *State) removeNode(op *statepb.Remove, done *Change) {
	n, code := s.findEntry(op.Parent, op.Name, op.Ino)
	if code == OK {
		code = s.checkRemovable(n, op.Dir)
	}
	if code == OK && op.Posix && s.cur.LocksProtectName(n) {
		code = Stale
	}
	if code != OK {
		done.Code = code
		return
	}

	done.Ino = n.Ino
	r := removal{session: done.Session, posix: op.Posix, isUnused: op.Drop}
	w := s.newRemovalCheck(done.Session)
	w.checkRemoved(n, r)
	done.Code = w.result()
	if done.Code != OK {
		return
	}

	s.unlinkNode(n, string(op.Name), r)
	s.touchDirectory(op.Parent)
}

// checkRemovable returns OK if the node is of the requested kind (a directory if dir is set,
// otherwise a file) and has no entries.
func (s *State) checkRemovable(n *Node, dir bool) Code {
	switch {
	case dir && !n.Dir:
		return NotDir
	case !dir && n.Dir:
		return IsDir
	case dir && s.cur.HasChildren(n.Ino):
		return NotEmpty
	}
	return OK
}

// unlinkNode removes one name of a node. Removing the last name normally deletes the node and every
// session's locks on it. But if a session may still be using the file (see findRetainingSessions),
// it survives as an unlinked file and keeps its locks.
func (s *State) unlinkNode(n *Node, name string, r removal) {
	if len(n.Links) > 0 {
		s.removeLink(n, name, r.session)
		return
	}
	keepers := s.findRetainingSessions(n, r)
	s.emit(Change{
		Kind: NodeRemoved, Session: r.session, Parent: n.Parent, Name: n.Name, Ino: n.Ino, Dir: n.Dir, Symlink: n.Symlink, Unlinked: len(keepers) > 0,
	})

	s.removeEntry(n)
	if len(keepers) == 0 {
		s.deleteNode(n.Ino)
		s.dropNodeLocks(n.Ino)
		s.dropNodeRanges(n.Ino)
		return
	}

	o := *n
	o.Parent, o.Name = 0, ""
	if o.Member != nil {
		o.changeContents(func(c *Contents) { c.Member = nil })
	}
	o.advanceCtime(s.commandTime)
	s.setNode(&o)
	s.setRetainingSessions(o.Ino, keepers)
}

// removeEntry takes a file or an empty directory out of its directory, and out of the indexes of
// the tree.
func (s *State) removeEntry(n *Node) {
	if n.Generation != 0 {
		s.raiseFloorOfOldPath(n, s.cur.pathFloorIn(n.Parent, n.Name))
	}
	for _, m := range s.cur.ownMarks(n.Ino) {
		s.setMark(n.Ino, m, false)
	}
	s.setHasSlots(n, false)
	s.countEntry(n.Parent, 0, -1)
	s.deleteName(n, n.Name)
}

// destroyNode deletes a file and any hard links that it still has. It is called for an unlinked
// file, or for an ephemeral file that has lost its last lock.
func (s *State) destroyNode(n *Node) {
	for len(n.Links) > 0 {
		n = s.removeLink(n, n.Links[0], 0)
	}
	s.emit(Change{Kind: NodeRemoved, Parent: n.Parent, Name: n.Name, Ino: n.Ino, Dir: n.Dir, Symlink: n.Symlink})
	if n.Parent != 0 {
		s.removeEntry(n)
		s.touchDirectory(n.Parent)
	} else {
		s.setRetainingSessions(n.Ino, nil)
		s.noteUnlinkedDeletion(n.Ino)
	}
	s.deleteNode(n.Ino)
	s.dropNodeLocks(n.Ino)
	s.dropNodeRanges(n.Ino)
}

// formatRoot sets the owner of the root directory. Only the first call has any effect.
func (s *State) formatRoot(uid, gid uint32) {
	if s.cur.formatted {
		return
	}
	s.cur.formatted = true
	n := *s.cur.Node(Root)
	n.UID, n.GID = uid, gid
	n.Atime = s.commandTime
	n.Mtime = s.commandTime
	n.Ctime = s.commandTime
	s.setNode(&n)
	s.emit(Change{Kind: AttrChanged, Ino: Root})
}
