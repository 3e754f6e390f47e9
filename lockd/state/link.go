package state

import (
	"fmt"
	"slices"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A file can have several names (hard links), but they must all be in one directory. The file
// therefore has a single parent, and its intents, inherited attributes and permissions are the same
// under every name.
//
// The state does not know which name a process used to lock a file, so a lock that prevents
// removing the file protects all its names.
//
// A symbolic link is a node whose value is its target. The state never follows it.

const (
	MaxNames     = 127  // per file; what pathconf(3) reports for a FUSE mount
	maxTargetLen = 4095 // symlink target: PATH_MAX minus the trailing NUL
)

// Names returns a new slice with all of the node's names, starting with n.Name. The root and
// unlinked files have no names.
func (n *Node) Names() []string {
	if n.Parent == 0 {
		return nil
	}
	return append([]string{n.Name}, n.Links...)
}

// HasName reports whether name is one of the node's names in its directory.
func (n *Node) HasName(name string) bool { return n.Name == name || slices.Contains(n.Links, name) }

// linkNode creates a hard link for a Make command. The caller has checked that the new name is
// valid and unused.
func (s *State) linkNode(op *statepb.Make, done *Change) {
	n := s.cur.Node(op.Link)
	switch {
	case n == nil || n.IsUnlinked():
		done.Code = Stale
	case n.Dir:
		done.Code = IsDir
	case n.Member != nil:
		done.Code = Busy
	case n.Parent != op.Parent:
		done.Code = OtherDirectory
	case 1+len(n.Links) >= MaxNames:
		done.Code = TooManyNames
	default:
		done.Code = s.cur.CheckCapacity(n.UID, 1, 0)
	}
	if done.Code != OK {
		return
	}

	name := string(op.Name)
	n = s.setNames(n, n.Parent, append(n.Names(), name))
	s.raiseGenerationForNewPath(n, s.cur.pathFloorIn(n.Parent, name), 0)
	s.touchDirectory(n.Parent)
	s.emit(Change{Kind: NodeCreated, Session: done.Session, Parent: n.Parent, Name: name, Ino: n.Ino})
	s.emit(Change{Kind: AttrChanged, Session: done.Session, Ino: n.Ino})
	done.Ino = n.Ino
}

// removeLink removes one name of a file that has several, and returns the updated node.
func (s *State) removeLink(n *Node, name string, session uint64) *Node {
	s.raiseFloorOfOldPath(n, s.cur.pathFloorIn(n.Parent, name))
	s.emit(Change{Kind: LinkRemoved, Session: session, Parent: n.Parent, Name: name, Ino: n.Ino})
	s.emit(Change{Kind: AttrChanged, Session: session, Ino: n.Ino})
	return s.setNames(n, n.Parent, slices.DeleteFunc(n.Names(), func(x string) bool { return x == name }))
}

// setNames replaces a node's parent and names, and returns the updated node. The node must have at
// least one name both before and after.
func (s *State) setNames(old *Node, parent uint64, names []string) *Node {
	n, contents := *old, *old.Contents
	n.Parent = parent
	n.Name = names[0]
	contents.Links = nil
	if len(names) > 1 {
		contents.Links = names[1:]
	}
	if len(old.Links)+len(contents.Links) > 0 {
		n.SetContents(contents)
		s.spendSteps(stepLookup * len(names))
	}
	n.advanceCtime(s.commandTime)

	for _, name := range old.Names() {
		s.deleteName(old, name)
	}
	for _, name := range names {
		s.addName(&n, name)
	}
	s.setNode(&n)
	return &n
}

// isValidTarget reports whether target is valid as the contents of a symbolic link.
func isValidTarget(target []byte) bool {
	return len(target) > 0 && len(target) <= maxTargetLen && !slices.Contains(target, 0)
}

// checkLinks validates a node's hard links and, for a symbolic link, its target.
func (v *View) checkLinks(n *Node) error {
	if len(n.Links) == 0 && !n.Symlink {
		return nil
	}
	names := n.Names()
	slices.Sort(names)
	mayHaveLinks := v.HasLinks() && !n.Dir && n.Parent != 0
	if !mayHaveLinks || len(names) > MaxNames || len(slices.Compact(names)) != 1+len(n.Links) {
		return fmt.Errorf("node %d (symbolic link: %v) has the names %q at level %d", n.Ino, n.Symlink, n.Names(), v.level)
	}
	if n.Symlink && (!isValidTarget(n.Value) || n.Generation != 0) {
		return fmt.Errorf("symbolic link %d has the target %q in generation %d", n.Ino, n.Value, n.Generation)
	}
	for _, name := range n.Links {
		if ino := v.names.Get(n.Parent, name); ino != n.Ino || v.checkStoredName(n.Parent, name) != OK {
			return fmt.Errorf("node %d: its name %q is not valid, or leads to node %d", n.Ino, name, ino)
		}
	}
	return nil
}
