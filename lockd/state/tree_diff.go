package state

import (
	"bytes"
	"slices"
)

// ChangesSince compares v with an older view of the same cluster, and returns the tree changes that
// lead from one to the other: removals first, then moves, then creations and other changes. Nodes
// that were both created and removed in between do not appear, and Session is 0 in all changes. The
// cost grows with the size of both trees.
func (v *View) ChangesSince(old *View) []Change {
	var d treeDiff
	for ino, before := range old.nodes.Scan {
		if after := v.Node(ino); after == nil {
			d.addRemoval(before, false)
		} else if after != before {
			d.addDifferences(before, after)
		}
	}
	for ino, n := range v.nodes.Scan {
		if old.Node(ino) == nil {
			d.addCreation(n)
		}
	}
	changes := append(append(d.removals, d.moves...), d.others...)
	for i := range changes {
		changes[i].Index = v.index
	}
	return changes
}

// treeDiff collects the changes in the order in which ChangesSince returns them.
type treeDiff struct{ removals, moves, others []Change }

func (d *treeDiff) addRemoval(n *Node, isUnlinked bool) {
	for _, name := range n.Links {
		d.removals = append(d.removals, Change{Kind: LinkRemoved, Parent: n.Parent, Name: name, Ino: n.Ino})
	}
	d.removals = append(d.removals, Change{Kind: NodeRemoved, Parent: n.Parent, Name: n.Name, Ino: n.Ino, Dir: n.Dir, Symlink: n.Symlink, Unlinked: isUnlinked})
}

// addCreation adds the changes for a node that is missing from the old view.
//
// An unlinked file can reappear in the state if a host still has it open. It has no name, so it
// gets no NodeCreated change. Its attributes and value are reported as changed instead, because a
// host may have cached old ones.
func (d *treeDiff) addCreation(n *Node) {
	if n.IsUnlinked() {
		d.others = append(d.others, Change{Kind: AttrChanged, Ino: n.Ino}, Change{Kind: ValueCommitted, Ino: n.Ino, Generation: n.Generation})
		return
	}
	for _, name := range n.Names() {
		d.others = append(d.others, Change{Kind: NodeCreated, Parent: n.Parent, Name: name, Ino: n.Ino, Dir: n.Dir})
	}
}

// addNameChanges adds the changes for the names that a node has lost and gained. One lost name
// paired with one gained name is reported as a move.
func (d *treeDiff) addNameChanges(a, b *Node) {
	lost, gained := a.Names(), b.Names()
	if a.Parent == b.Parent {
		lost, gained = slices.DeleteFunc(lost, b.HasName), slices.DeleteFunc(gained, a.HasName)
	}
	if len(lost) > 0 && len(gained) > 0 {
		d.moves = append(d.moves, Change{
			Kind: NodeMoved, Ino: b.Ino, Dir: b.Dir, Parent: a.Parent, Name: lost[0], NewParent: b.Parent, NewName: gained[0],
		})
		lost, gained = lost[1:], gained[1:]
	}
	for _, name := range lost {
		d.removals = append(d.removals, Change{Kind: LinkRemoved, Parent: a.Parent, Name: name, Ino: a.Ino})
	}
	for _, name := range gained {
		d.others = append(d.others, Change{Kind: NodeCreated, Parent: b.Parent, Name: name, Ino: b.Ino})
	}
}

func (d *treeDiff) addDifferences(a, b *Node) {
	switch {
	case !a.IsUnlinked() && b.IsUnlinked():
		d.addRemoval(a, true)
	case a.Parent != b.Parent || a.Name != b.Name || !slices.Equal(a.Links, b.Links):
		d.addNameChanges(a, b)
	}
	if a.Perm != b.Perm || a.UID != b.UID || a.GID != b.GID || a.Atime != b.Atime || a.Mtime != b.Mtime || a.Ctime != b.Ctime {
		d.others = append(d.others, Change{Kind: AttrChanged, Ino: b.Ino})
	}
	d.addXattrChanges(a, b)
	committed := a.Generation != b.Generation
	if committed {
		d.others = append(d.others, Change{Kind: ValueCommitted, Ino: b.Ino, Generation: b.Generation})
	}
	if b.Invalid && (committed || !a.Invalid) {
		d.others = append(d.others, Change{Kind: ValueInvalidated, Ino: b.Ino})
	}
}

// addXattrChanges adds a change to the diff for each extended attribute that differs between a and
// b. It relies on each node's attributes being sorted by name.
func (d *treeDiff) addXattrChanges(a, b *Node) {
	i, k := 0, 0
	for i < len(a.Xattrs) || k < len(b.Xattrs) {
		var name string
		switch {
		case k == len(b.Xattrs) || (i < len(a.Xattrs) && a.Xattrs[i].Name < b.Xattrs[k].Name):
			name = a.Xattrs[i].Name
			i++
		case i == len(a.Xattrs) || b.Xattrs[k].Name < a.Xattrs[i].Name:
			name = b.Xattrs[k].Name
			k++
		default:
			if !bytes.Equal(a.Xattrs[i].Value, b.Xattrs[k].Value) {
				name = b.Xattrs[k].Name
			}
			i++
			k++
		}
		if name != "" {
			d.others = append(d.others, Change{Kind: XattrChanged, Ino: b.Ino, Name: name})
		}
	}
}
