package state

// CanDescendFrom reports whether v could have resulted from applying more entries to the earlier
// view. A host that receives a snapshot has no log entries to compare, so this is how it detects
// that the cluster has lost some of its history. A false result is conclusive, but a true one is
// not, because later changes can hide the loss. The cost grows with the size of the tree.
func (v *View) CanDescendFrom(earlier *View) bool {
	if v.index < earlier.index {
		return true
	}
	for s := range v.Sessions() {
		if s.ID > earlier.index {
			continue
		}
		was, existed := earlier.Session(s.ID)
		isSameSession := existed && was.Nonce == s.Nonce
		if !isSameSession || was.Seq > s.Seq || was.Renewed > s.Renewed {
			return false
		}
	}

	// Inode numbers are never reused, and generations only grow. These rules do not hold for an
	// unlinked file, because a host can recreate such a file from its own copy.
	for ino, n := range v.nodes.Scan {
		if ino >= earlier.nextIno || n.IsUnlinked() {
			continue
		}
		if was := earlier.Node(ino); was == nil || was.Generation > n.Generation {
			return false
		}
	}
	return v.nextIno >= earlier.nextIno
}
