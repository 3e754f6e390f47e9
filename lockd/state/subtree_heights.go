package state

import (
	"math"

	"github.com/google/btree"

	"github.com/lockfs/lockfs/lockd/state/internal/ordered"
)

// subtreeHeights lets a rename check the depth limit without walking the subtree that it moves. A
// node's height is the number of levels below it. For each directory, the index counts the children
// of each height, so the directory's own height is one more than the greatest height listed.
//
// The root is omitted, because it never moves. The counts are derived from the tree and are not
// saved in snapshots.
type subtreeHeights struct{ counts *btree.BTreeG[heightCount] }

// A heightCount records how many children of a directory have a particular height. A node's height
// is the number of levels below it.
type heightCount struct {
	dir             uint64
	height, entries int32
}

func buildSubtreeHeights(v *View) subtreeHeights {
	x := subtreeHeights{btree.NewG(ordered.Degree, func(a, b heightCount) bool {
		if a.dir != b.dir {
			return a.dir < b.dir
		}
		return a.height < b.height
	})}
	var countEntries func(dir uint64) int32
	countEntries = func(dir uint64) int32 {
		byHeight := counts[int32]{}
		for n := range v.ReadDir(dir, "") {
			if n.Dir {
				byHeight[countEntries(n.Ino)]++
			} else {
				byHeight[0]++
			}
		}
		for height, entries := range byHeight {
			if dir != Root {
				x.counts.ReplaceOrInsert(heightCount{dir, height, int32(entries)})
			}
		}
		return x.height(dir)
	}
	countEntries(Root)
	return x
}

// height returns the number of levels below a node. The node must not be the root.
func (x subtreeHeights) height(ino uint64) (height int32) {
	x.counts.DescendLessOrEqual(heightCount{dir: ino, height: math.MaxInt32}, func(c heightCount) bool {
		if c.dir == ino {
			height = c.height + 1
		}
		return false
	})
	return height
}

// countEntry records that dir has gained a child (by = 1) or lost one (by = -1). height is the
// number of levels below that child. If dir's own height changes, its ancestors are updated too.
func (s *State) countEntry(dir uint64, height, by int32) {
	if dir == Root {
		return
	}
	s.spendSteps(stepLookup)
	x, c := s.subtreeHeights, heightCount{dir: dir, height: height}
	before := x.height(dir)
	old, _ := x.counts.Get(c)
	c.entries = old.entries + by
	if c.entries == 0 {
		x.counts.Delete(c)
	} else {
		x.counts.ReplaceOrInsert(c)
	}
	// At most one of these two calls changes the parent's height, so the recursion stays linear.
	if after := x.height(dir); after != before {
		parent := s.cur.Node(dir).Parent
		s.countEntry(parent, after, 1)
		s.countEntry(parent, before, -1)
	}
}
