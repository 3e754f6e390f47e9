package state

import (
	"bytes"
	"slices"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// writableNode returns a node that the session may change and lock, or nil. Only its keepers may do so with an orphan.
func (s *State) writableNode(ino, session uint64) *Node {
	n := s.cur.Node(ino)
	if n == nil || n.IsUnlinked() && !s.cur.IsKeeper(ino, session) {
		return nil
	}
	return n
}

func (s *State) setAttr(op *statepb.SetAttr, done *Change) {
	old := s.writableNode(op.Ino, done.Session)
	if old == nil {
		done.Code = NotFound
		return
	}
	if op.GetUid() != 0 && old.ownProtection().fence != NoFence {
		done.Code = NotOfRoot
		return
	}
	n := *old
	if op.Perm != nil {
		n.Perm = *op.Perm & 0o7777
	}
	if op.Uid != nil {
		n.UID = *op.Uid
	}
	if op.Gid != nil {
		n.GID = *op.Gid
	}
	if op.Atime != nil {
		n.Atime = *op.Atime
	}
	if op.Mtime != nil {
		n.Mtime = *op.Mtime
	}
	n.advanceCtime(s.commandTime)
	s.setNode(&n)
	done.Ino = n.Ino
	s.emit(Change{
		Kind: AttrChanged, Ino: n.Ino, Session: done.Session, InPlace: op.ByWriter,
		MtimeOnly: op.Mtime != nil && op.Atime == nil, Closed: op.ByWriter && op.Mtime == nil && op.Atime == nil,
	})
}

func (s *State) setXattr(op *statepb.SetXattr, done *Change) {
	n := s.writableNode(op.Ino, done.Session)
	if n == nil {
		done.Code = NotFound
		return
	}
	name := string(op.Name)
	i, found := n.findXattr(name)
	switch l := &s.cur.limits; {
	case len(name) == 0 || bytes.IndexByte(op.Name, 0) >= 0:
		done.Code = Invalid
	case len(name) > maxNameLen:
		done.Code = NameTooLong
	case !checkXattr(n, name, op.Value), !s.cur.knowsXattr(name):
		done.Code = Invalid
	case op.Create && found:
		done.Code = Exists
	case op.Replace && !found:
		done.Code = NoAttr
	case uint64(len(op.Value)) > l.XattrLen:
		done.Code = TooBig
	case name == XattrFence && parseFence(op.Value) != n.ownProtection().fence:
		done.Code = s.checkFenceChange(n, done.Session, op.HoldsLock)
	}
	if done.Code != OK {
		return
	}
	xs := slices.Clone(n.Xattrs)
	x := Attribute{Name: name, Value: op.Value}
	if found {
		xs[i] = x
	} else {
		xs = slices.Insert(xs, i, x)
	}
	before, after := xattrsSize(n.Xattrs), xattrsSize(xs)
	if after > s.cur.limits.XattrsLen && after > before {
		done.Code = NoSpace
		return
	}
	changed := Node{Contents: &Contents{Value: n.Value, Xattrs: xs}}
	if done.Code = s.cur.CheckRoom(n.UID, 0, s.cur.countedBytes(&changed)-s.cur.countedBytes(n)); done.Code != OK {
		return
	}
	s.storeXattrs(n, name, xs, done)
}

func (s *State) removeXattr(op *statepb.RemoveXattr, done *Change) {
	n := s.writableNode(op.Ino, done.Session)
	if n == nil {
		done.Code = NotFound
		return
	}
	name := string(op.Name)
	i, found := n.findXattr(name)
	if !found {
		done.Code = NoAttr
		return
	}
	if name == XattrFence {
		if done.Code = s.checkFenceChange(n, done.Session, op.HoldsLock); done.Code != OK {
			return
		}
	}
	s.storeXattrs(n, name, slices.Delete(slices.Clone(n.Xattrs), i, i+1), done)
}

func (s *State) storeXattrs(old *Node, name string, xs []Attribute, done *Change) {
	n := *old
	n.SetContents(Contents{Generation: n.Generation, Value: n.Value, Xattrs: xs, Links: n.Links})
	n.advanceCtime(s.commandTime)
	switch name {
	case XattrEphemeral:
		v, _ := n.Xattr(XattrEphemeral)
		n.Ephemeral = string(v) == "1"
	case XattrSlots:
		s.setSemaphore(old, n.isSemaphore())
	}
	s.setNode(&n)
	done.Ino = n.Ino
	s.emit(Change{Kind: XattrChanged, Ino: n.Ino, Name: name, Session: done.Session})
}
