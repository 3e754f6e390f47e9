package state

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

func (s *State) renameNode(op *statepb.Rename, done *Change) {
	n, target, code := s.checkRename(op)
	if code != OK {
		done.Code = code
		return
	}
	done.Ino = n.Ino
	if target == n {
		return // both names lead to the same node
	}
	if n.Member != nil { // its process knows it only by its name
		done.Code = Busy
		return
	}

	isPosixForbidden := op.Posix && s.cur.ForbidsPosixRename(n, target, op.NewParent)
	if isPosixForbidden || !s.mayMoveFence(op, n, done.Session) {
		done.Code = Stale
		return
	}

	replaced := removal{session: done.Session, posix: op.Posix, isUnused: op.Drop}
	w := s.newRemovalCheck(done.Session)
	switch {
	case !op.Posix || op.Parent != op.NewParent:
		w.checkTree(n, op.Posix)
	case !s.cur.RefusesRenameOfLockedNames():
	case n.Dir:
		w.checkDirectoryLock(n.Ino)
	default:
		w.checkUnlink(n.Ino) // the file loses its old name, as in a removal
	}
	if target != nil {
		w.checkRemoved(target, replaced)
	}
	done.Code = w.result()
	if done.Code != OK {
		return
	}

	if target != nil {
		s.unlinkNode(target, string(op.NewName), replaced)
	}
	name := string(op.Name)
	newName := string(op.NewName)
	names := n.Names()
	names[slices.Index(names, name)] = newName
	m := s.setNames(n, op.NewParent, names)
	s.touchDirectory(op.Parent)
	if op.NewParent != op.Parent {
		s.touchDirectory(op.NewParent)
		s.moveSubtree(n, m)
	}

	s.emit(Change{
		Kind: NodeMoved, Session: done.Session, Ino: m.Ino, Dir: m.Dir,
		Parent: n.Parent, Name: name, NewParent: m.Parent, NewName: newName,
	})
	s.changePaths(movedNode{m, s.cur.pathFloorIn(n.Parent, name), s.cur.pathFloorIn(m.Parent, newName)})
}

// moveSubtree updates the indexes of the tree for a node that has moved into another directory.
func (s *State) moveSubtree(from, to *Node) {
	s.spendSteps(stepLookup * int(s.cur.depth(from.Parent)+s.cur.depth(to.Parent)))
	height := s.subtreeHeights.height(from.Ino)
	s.countEntry(from.Parent, height, -1)
	s.countEntry(to.Parent, height, 1)
	slotDirectories, _ := s.cur.slotDirectories.Get(from.Ino)
	s.cur.addSlotDirectories(from.Parent, -slotDirectories)
	s.cur.addSlotDirectories(to.Parent, slotDirectories)
	s.moveMarks(from, to)
}

// checkRename returns the node to move and the node that it replaces, if any. It checks everything
// except locks.
func (s *State) checkRename(op *statepb.Rename) (n, target *Node, code Code) {
	if n, code = s.findEntry(op.Parent, op.Name, op.Ino); code != OK {
		return nil, nil, code
	}
	if code = s.checkDirectory(op.NewParent); code != OK {
		return nil, nil, code
	}
	if code = s.cur.checkName(op.NewParent, op.NewName); code != OK {
		return nil, nil, code
	}
	if n.Dir && s.cur.isWithin(op.NewParent, n.Ino) {
		return nil, nil, Loop
	}

	target = s.cur.Lookup(op.NewParent, string(op.NewName))
	switch {
	case op.Target != 0 && (target == nil || target.Ino != op.Target):
		return nil, nil, Stale
	case target == nil:
	case op.Noreplace:
		return nil, nil, Exists
	case target == n:
		return n, target, OK
	default:
		if code = s.checkRemovable(target, n.Dir); code != OK {
			return nil, nil, code
		}
	}

	if len(n.Links) > 0 && op.NewParent != op.Parent {
		return nil, nil, OtherDirectory
	}
	if to := s.cur.depth(op.NewParent); to > s.cur.depth(op.Parent) && to+1+uint64(s.subtreeHeights.height(n.Ino)) > s.cur.limits.Depth {
		return nil, nil, TooDeep
	}
	return n, target, OK
}

// isWithin reports whether a node is the directory dir or below it.
func (v *View) isWithin(ino, dir uint64) bool {
	for ino != 0 {
		if ino == dir {
			return true
		}
		n := v.Node(ino)
		if n == nil {
			return false
		}
		ino = n.Parent
	}
	return false
}
