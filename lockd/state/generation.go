package state

import (
	"hash/fnv"
	"path"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A program that compares and sets knows a value by its path and its generation. So a generation must
// not come back under one path. The state remembers the generation with which a value left its path,
// the floor of that path. Each later value there gets a higher one.
//
// The floors take bounded memory. Each has a hash of its path as the key. When there are maxOwnFloors,
// the further paths share floors, by the last bits of that hash. A shared floor is too high at worst.
const (
	maxOwnFloors = 1 << 16
	sharedFloors = 1 << 16 // keys below this one are those of shared floors

	// maxMovedFloors is the number of nodes for which the move of a directory keeps the rule.
	maxMovedFloors = 1024
)

type generationFloor struct{ key, generation uint64 }

// floorKeys returns the key of a path's own floor, and that of its shared one.
func floorKeys(p string) (own, shared uint64) {
	h := fnv.New64a()
	h.Write([]byte(p))
	return h.Sum64() | 1<<63, h.Sum64() % sharedFloors
}

// floorOf returns the highest generation that may have left a path.
func (v *View) floorOf(p string) uint64 {
	own, shared := floorKeys(p)
	return max(v.floorAt(own), v.floorAt(shared))
}

func (v *View) floorAt(key uint64) uint64 {
	if f := v.floors.Get(key); f != nil {
		return f.generation
	}
	return 0
}

// nextGeneration returns the generation of a node's next value.
func (v *View) nextGeneration(n *Node) uint64 {
	last := n.Generation
	if last == 0 && v.floors.Len() > 0 && !n.IsOrphan() {
		last = v.floorOf(v.Path(n.Ino))
		for _, name := range n.Links {
			last = max(last, v.floorOf(v.pathIn(n.Parent, name)))
		}
	}
	return last + 1
}

// leavePath notes that a value with a generation leaves a path.
func (s *State) leavePath(p string, generation uint64) {
	v := &s.cur
	key, shared := floorKeys(p)
	if v.floors.Len() >= maxOwnFloors && v.floors.Get(key) == nil {
		key = shared
	}
	if v.HasGenerationFloors() && generation > v.floorAt(key) {
		s.spend(stepChange)
		v.floors = v.floors.Fork()
		v.floors.Set(key, generationFloor{key, generation})
		s.changedParts |= partRest
	}
}

// enterPath raises the generation of a node that has come to a path above the floor of that path.
// It reports whether the node has changed.
func (s *State) enterPath(n *Node, p string) bool {
	floor := s.cur.floorOf(p)
	if n.Generation == 0 || n.Generation > floor {
		return false
	}
	m := *n
	m.SetContents(Contents{Generation: floor + 1, Value: n.Value, Xattrs: n.Xattrs, Links: n.Links})
	m.advanceCtime(s.commandTime)
	s.setNode(&m)
	return true
}

// changePaths calls leavePath and enterPath for a node that has moved, and for the nodes below it.
func (s *State) changePaths(n *Node, from, to string) {
	if !s.cur.HasGenerationFloors() {
		return
	}
	type moved struct {
		*Node
		below string // its path below n
	}
	nodes := []moved{{n, ""}}
	for i := 0; i < len(nodes); i++ {
		x := nodes[i]
		if x.Generation != 0 {
			s.leavePath(path.Join(from, x.below), x.Generation)
			if s.enterPath(s.cur.Node(x.Ino), path.Join(to, x.below)) && i > 0 {
				s.emit(Change{Kind: AttrChanged, Ino: x.Ino})
			}
		}
		if !x.Dir {
			continue
		}
		for name, child := range s.cur.Entries(x.Ino, "") {
			if len(nodes) > maxMovedFloors {
				break
			}
			s.spend(stepLookup)
			nodes = append(nodes, moved{child, path.Join(x.below, name)})
		}
	}
}

// saveFloors adds the floors to the header of a snapshot.
func (v *View) saveFloors(h *statepb.Header) {
	for f := range v.floors.Values {
		h.FloorKeys, h.Floors = append(h.FloorKeys, f.key), append(h.Floors, f.generation)
	}
}

// loadFloors is the reverse of saveFloors. It returns false if the header is malformed.
func (v *View) loadFloors(h *statepb.Header) bool {
	if len(h.FloorKeys) != len(h.Floors) || len(h.Floors) > 0 && !v.HasGenerationFloors() {
		return false
	}
	for i, key := range h.FloorKeys {
		if i > 0 && key <= h.FloorKeys[i-1] || h.Floors[i] >= maxCounter {
			return false
		}
		v.floors.Set(key, generationFloor{key, h.Floors[i]})
	}
	return true
}
