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

// stepsPerMovedNode is the cost of updating one node's generation when a directory above it moves.
// The update keeps generations from repeating at the node's new path. One entry can afford 1,024
// nodes. For a larger directory, the state instead records one lower bound for the generations in
// the whole subtree.
const stepsPerMovedNode = 4 * stepChange

// A pathFloor holds what is needed to look up a path's floor. No earlier value at the path had a
// generation above the floor, and every new value must have one.
//
// A path can have a floor of its own, which is found by its hash. It also inherits any floor that
// an ancestor has for its whole subtree.
type pathFloor struct {
	hash         pathHash
	subtreeFloor uint64 // highest subtree floor among the path's ancestors
}

// withName appends a file name to the path that p describes. p must describe a directory's path
// with a trailing slash, as returned by pathFloorBelow.
func (p pathFloor) withName(name string) pathFloor {
	return pathFloor{p.hash.extend(name), p.subtreeFloor}
}

// lift converts a node's stored generation to the one that programs see at the path p. The two can
// differ after a large directory has moved, because its nodes are too many to update. The move
// records a floor for the whole subtree instead, and lift returns a generation above that floor.
//
// Generation 0 means that no value was ever committed, and is returned unchanged.
func (p pathFloor) lift(stored uint64) uint64 {
	if stored == 0 {
		return 0
	}
	return max(stored, p.subtreeFloor+1)
}

// pathFloorBelow returns the starting point for the pathFloor of any entry in dir. Call withName on
// the result to complete it. The entries inherit the subtree floors of dir and its ancestors.
func (v *View) pathFloorBelow(dir pathFloor) pathFloor {
	return pathFloor{dir.hash.extend("/"), max(dir.subtreeFloor, v.subtreeFloors.floorOf(dir.hash))}
}

// pathFloorIn returns the pathFloor for a name in a directory, by walking down from the root. For
// the root itself, pass directory 0 and an empty name.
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
// n.Generation. Moving a node can raise its generation, so that none repeats at the new path. When
// a large directory moves, its nodes are not updated, so this method computes the increase on each
// call.
func (v *View) Generation(n *Node) uint64 {
	if v.subtreeFloors.Len() == 0 || n.Generation == 0 {
		return n.Generation
	}
	return v.pathFloorIn(n.Parent, n.Name).lift(n.Generation)
}

// floorAt returns the floor of the path p: an upper bound on the generations of the values that
// used to be there.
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

// raiseGenerationForNewPath ensures that a moved node does not repeat a generation at its new path
// p. It also ensures that programs never see the node's generation decrease; the last argument is
// the one that they saw before the move. It reports whether it changed the node.
func (s *State) raiseGenerationForNewPath(n *Node, p pathFloor, before uint64) bool {
	needed := max(before, s.cur.floorAt(p)+1)
	if n.Generation == 0 || p.lift(n.Generation) >= needed {
		return false
	}
	m := *n
	m.changeContents(func(c *Contents) { c.Generation = needed })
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
