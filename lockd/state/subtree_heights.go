package state

import (
	"math"

	"github.com/google/btree"

	"github.com/lockfs/lockfs/lockd/state/internal/ordered"
)

// subtreeHeights counts the entries of each directory by their height, so that a move can check the
// limit of depth without a walk. The height of a node is the number of levels below it. The root is
// left out, since it never moves. The counts are derived from the tree and are not part of a
// snapshot.
type subtreeHeights struct{ counts *btree.BTreeG[heightCount] }

// heightCount is the number of entries of a directory that have one height.
type heightCount struct {
	dir             uint64
	height, entries int32
}

func buildSubtreeHeights(v *View) subtreeHeights {
	x := subtreeHeights{btree.NewG(ordered.Degree, func(a, b heightCount) bool {
		return a.dir < b.dir || a.dir == b.dir && a.height < b.height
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

// height returns the number of levels below a node other than the root.
func (x subtreeHeights) height(ino uint64) (height int32) {
	x.counts.DescendLessOrEqual(heightCount{dir: ino, height: math.MaxInt32}, func(c heightCount) bool {
		if c.dir == ino {
			height = c.height + 1
		}
		return false
	})
	return height
}

// countEntry counts an entry with a height that a directory gains (1) or loses (-1).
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
	// only one of these calls changes the parent's height
	if after := x.height(dir); after != before {
		parent := s.cur.Node(dir).Parent
		s.countEntry(parent, after, 1)
		s.countEntry(parent, before, -1)
	}
}
