package state

// For compare-and-swap, a program identifies a value by its path and generation, so a generation
// must never repeat at the same path. When a value is removed or moved, the state records its
// generation as the "floor" of the old path. Every later value at that path gets a higher
// generation.
//
// Moving a small directory raises the floor for each node below it. A large directory has too many
// nodes for one entry, so its old and new paths each get a "subtree floor" instead, set to the
// highest generation in the cluster, and no node is modified. [View.Generation] then reports each
// value's generation as higher than the subtree floors of its ancestors.

// stepsPerMovedNode is the cost of updating the generation of one node below a moved directory. One
// entry's budget is enough for 1,024 nodes. For a larger directory, the state instead records a
// single lower bound for all generations below it.
const stepsPerMovedNode = 4 * stepChange

// A pathFloor is the information needed to look up a path's floor. The floor is an upper bound on
// the generations of the path's earlier values, and every new value there must exceed it.
//
// A pathFloor holds the path's hash, and the floor that applies to the whole subtree if a large
// directory above the path has been moved.
type pathFloor struct {
	hash         pathHash
	subtreeFloor uint64 // highest subtree floor among the path's ancestors
}

// withName appends a file name to the path that p describes. p must describe a directory's path
// with a trailing slash, as returned by pathFloorBelow.
func (p pathFloor) withName(name string) pathFloor {
	return pathFloor{p.hash.extend(name), p.subtreeFloor}
}

// lift converts a node's stored generation to the one that programs see at the path p.
//
// A generation must never repeat at the same path, but moving a large directory cannot update every
// node below it. The move records a lower bound instead (p.subtreeFloor), and lift raises the
// stored generation above that bound. Generation 0 means that no value was ever committed, and is
// returned unchanged.
func (p pathFloor) lift(stored uint64) uint64 {
	if stored == 0 {
		return 0
	}
	return max(stored, p.subtreeFloor+1)
}

// pathFloorBelow returns the common prefix of the paths in a directory: the directory's path and a
// slash. The result includes any lower bound on generations that applies to the directory's whole
// subtree. Call withName on it to get the path of one entry.
func (v *View) pathFloorBelow(dir pathFloor) pathFloor {
	return pathFloor{dir.hash.extend("/"), max(dir.subtreeFloor, v.subtreeFloors.floorOf(dir.hash))}
}

// pathFloorIn hashes the full path of a name in a directory, and collects the lower bounds on
// generations that its ancestors impose. For the root, pass directory 0 and an empty name.
func (v *View) pathFloorIn(dir uint64, name string) pathFloor {
	p := pathFloor{hash: emptyPathHash.extend("/")}
	var buf [16]uint64
	for _, ino := range v.Ancestors(buf[:0], dir) {
		if ino != Root {
			p = v.pathFloorBelow(p.withName(v.Node(ino).Name))
		}
	}
	return p.withName(name)
}

// Generation returns the generation of a node's value as programs see it. This can be higher than
// n.Generation. A move must raise generations so that none repeats at the new path, and for the
// nodes below a large directory, that increase is applied here rather than stored.
func (v *View) Generation(n *Node) uint64 {
	if v.subtreeFloors.Len() == 0 || n.Generation == 0 {
		return n.Generation
	}
	return v.pathFloorIn(n.Parent, n.Name).lift(n.Generation)
}

// floorAt returns the floor of the path p. No earlier value at that path had a higher generation.
func (v *View) floorAt(p pathFloor) uint64 { return max(p.subtreeFloor, v.floors.floorOf(p.hash)) }

// nextGeneration returns the generation of a node's next value.
func (v *View) nextGeneration(n *Node) uint64 {
	last := v.Generation(n)
	if last == 0 && v.floors.Len()+v.subtreeFloors.Len() > 0 && !n.IsUnlinked() {
		dir := v.pathFloorIn(n.Parent, "")
		last = v.floorAt(dir.withName(n.Name))
		for _, name := range n.Links {
			last = max(last, v.floorAt(dir.withName(name)))
		}
	}
	return last + 1
}

// noteGeneration raises v.highestGeneration to the node's generation, if that is higher.
func (v *View) noteGeneration(n *Node) {
	if v.HasGenerationFloors() && !n.IsUnlinked() {
		v.highestGeneration = max(v.highestGeneration, n.Generation)
	}
}

// raiseFloorOfOldPath records n's generation as a lower bound (floor) for the path that n is
// leaving. Any later value at that path gets a higher generation.
func (s *State) raiseFloorOfOldPath(n *Node, p pathFloor) {
	if s.cur.HasGenerationFloors() && n.Generation != 0 {
		s.spendSteps(stepChange)
		s.cur.floors.raise(p.hash, p.lift(n.Generation))
		s.changedParts |= partRest
	}
}

// raiseGenerationForNewPath raises the generation of a node that has moved to a new path, and
// reports whether that was necessary. Afterwards, the generation is higher than that of any earlier
// value at the new path, and no lower than the one that programs saw before the move.
func (s *State) raiseGenerationForNewPath(n *Node, p pathFloor, before uint64) bool {
	needed := max(before, s.cur.floorAt(p)+1)
	if n.Generation == 0 || p.lift(n.Generation) >= needed {
		return false
	}
	m := *n
	m.SetContents(Contents{Generation: needed, Value: n.Value, Xattrs: n.Xattrs, Links: n.Links})
	m.advanceCtime(s.commandTime)
	s.setNode(&m)
	return true
}

// A movedNode is a node whose path has changed.
type movedNode struct {
	*Node
	from, to pathFloor
}

// changePaths updates generations after a move has changed the paths of a node and its descendants.
// It ensures that programs never see the same generation twice at any of the old or new paths.
func (s *State) changePaths(top movedNode) {
	v := &s.cur
	if !v.HasGenerationFloors() {
		return
	}
	nodes, isSmall := s.listMovedNodes(top)
	if !isSmall && v.highestGeneration > 0 {
		v.subtreeFloors.raise(top.from.hash, v.highestGeneration)
		v.subtreeFloors.raise(top.to.hash, v.highestGeneration)
		v.highestGeneration++ // the generation that the moved values report from here on
		s.changedParts |= partRest
	}
	for i, x := range nodes {
		s.raiseFloorOfOldPath(x.Node, x.from)
		if s.raiseGenerationForNewPath(v.Node(x.Ino), x.to, x.from.lift(x.Generation)) && i > 0 {
			s.emit(Change{Kind: AttrChanged, Ino: x.Ino})
		}
	}
}

// listMovedNodes returns the moved node and all nodes below it. If there are too many to update in
// one entry, it returns only the moved node, and isSmall is false.
func (s *State) listMovedNodes(top movedNode) (nodes []movedNode, isSmall bool) {
	nodes = []movedNode{top}
	for i := 0; i < len(nodes); i++ {
		if !nodes[i].Dir {
			continue
		}
		from, to := s.cur.pathFloorBelow(nodes[i].from), s.cur.pathFloorBelow(nodes[i].to)
		for name, child := range s.cur.Entries(nodes[i].Ino, "") {
			if len(nodes) > s.stepsPerEntry/stepsPerMovedNode {
				return nodes[:1], false
			}
			s.spendSteps(stepLookup)
			nodes = append(nodes, movedNode{child, from.withName(name), to.withName(name)})
		}
	}
	return nodes, true
}
