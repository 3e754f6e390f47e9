package state

// A program that compares and sets knows a value by its path and its generation. So a generation
// must not come back under one path. The state remembers the generation with which a value left its
// path, the floor of that path. Each later value there gets a higher one.
//
// The move of a small directory raises the floor for each node below it. A large directory has too
// many nodes for one entry. Its old and its new path each get a subtree floor instead: the highest
// generation of the cluster. No node changes then. [View.Generation] lifts each value above the
// subtree floors of the directories above it.

// stepsPerMovedNode is the cost of one node below a moved directory. A directory is small if the
// steps of one entry suffice for all nodes below it, which is up to 1,024 nodes.
const stepsPerMovedNode = 4 * stepChange

// A pathFloor is what generations need to know of a path: the key of its own floor, and the subtree
// floor that applies to it.
type pathFloor struct {
	hash         pathHash
	subtreeFloor uint64 // the highest one of the directories above
}

// withName returns the pathFloor of an entry of a directory. p is the result of pathFloorBelow.
func (p pathFloor) withName(name string) pathFloor {
	return pathFloor{p.hash.extend(name), p.subtreeFloor}
}

// lift returns the generation that a value with a stored generation has at the path.
func (p pathFloor) lift(stored uint64) uint64 {
	if stored == 0 {
		return 0
	}
	return max(stored, p.subtreeFloor+1)
}

// pathFloorBelow returns the pathFloor of a directory's path with a slash behind it, to which
// withName adds the name of an entry.
func (v *View) pathFloorBelow(dir pathFloor) pathFloor {
	return pathFloor{dir.hash.extend("/"), max(dir.subtreeFloor, v.subtreeFloors.floorOf(dir.hash))}
}

// pathFloorIn returns the pathFloor of a name in a directory. The root has the name "" in directory
// 0.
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

// Generation returns the generation of a node's value as programs see it. It may be above that of
// the node's Contents.
func (v *View) Generation(n *Node) uint64 {
	if v.subtreeFloors.Len() == 0 || n.Generation == 0 {
		return n.Generation
	}
	return v.pathFloorIn(n.Parent, n.Name).lift(n.Generation)
}

// floorAt returns the highest generation that may have left a path.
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

// noteGeneration keeps highestGeneration at or above the generation of a node.
func (v *View) noteGeneration(n *Node) {
	if v.HasGenerationFloors() && !n.IsUnlinked() {
		v.highestGeneration = max(v.highestGeneration, n.Generation)
	}
}

// raiseFloorOfOldPath notes that the value of a node leaves a path.
func (s *State) raiseFloorOfOldPath(n *Node, p pathFloor) {
	if s.cur.HasGenerationFloors() && n.Generation != 0 {
		s.spendSteps(stepChange)
		s.cur.floors.raise(p.hash, p.lift(n.Generation))
		s.changedParts |= partRest
	}
}

// raiseGenerationForNewPath raises the generation of a node that has come to a path. The generation gets above the
// floor of that path, and is at least the one that the node had before. It reports whether the node
// has changed.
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

// changePaths updates the floors and generations for a node that has moved, and for the nodes below
// it.
func (s *State) changePaths(top movedNode) {
	v := &s.cur
	if !v.HasGenerationFloors() {
		return
	}
	nodes, isSmall := s.listMovedNodes(top)
	if !isSmall && v.highestGeneration > 0 {
		v.subtreeFloors.raise(top.from.hash, v.highestGeneration)
		v.subtreeFloors.raise(top.to.hash, v.highestGeneration)
		v.highestGeneration++ // that of the lifted values
		s.changedParts |= partRest
	}
	for i, x := range nodes {
		s.raiseFloorOfOldPath(x.Node, x.from)
		if s.raiseGenerationForNewPath(v.Node(x.Ino), x.to, x.from.lift(x.Generation)) && i > 0 {
			s.emit(Change{Kind: AttrChanged, Ino: x.Ino})
		}
	}
}

// listMovedNodes returns a node that has moved and, unless it is a large directory, all nodes below
// it.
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
