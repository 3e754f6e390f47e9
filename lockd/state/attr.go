package state

import "github.com/lockfs/lockfs/lockd/state/statepb"

// writableNode returns the node ino if the session may modify and lock it, and nil otherwise. An
// unlinked file is available only to the sessions that are keeping it alive.
func (s *State) writableNode(ino, session uint64) *Node {
	n := s.cur.Node(ino)
	if n == nil || !s.cur.isAvailableTo(n, session) {
		return nil
	}
	return n
}

func (v *View) isAvailableTo(n *Node, session uint64) bool {
	return !n.IsUnlinked() || v.IsRetainedBy(n.Ino, session)
}

func (s *State) setAttr(op *statepb.SetAttr, done *Change) {
	old := s.writableNode(op.Ino, done.Session)
	if old == nil {
		done.Code = NotFound
		return
	}
	if op.GetUid() != 0 && old.ownProtection().fence != NoFence {
		done.Code = NotOwnedByRoot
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
