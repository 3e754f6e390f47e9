package state

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/property"
)

// TestSubtreeIndexesMatchTreeWalk compares the subtree indexes that Rename uses with a full walk of
// the tree, after each entry of a random log.
func TestSubtreeIndexesMatchTreeWalk(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		s := New()
		g := &commandGenerator{draw: drawnByRapid(t), state: s}
		start := []*statepb.Command{
			newCommand(&statepb.RaiseLevel{Level: NewestLevel}), newCommand(&statepb.OpenSession{Host: "planter"}),
		}
		for i, parent := range []uint64{Root, 2, 3, 3, 4, 2, 7} {
			c := newCommand(&statepb.Make{Parent: parent, Name: []byte{byte('a' + i)}, Dir: i != 3 && i != 6})
			c.Session, c.Seq = 1, uint64(i+1)
			start = append(start, c)
		}
		for index, cmds := uint64(1), start; index <= 50; index, cmds = index+1, g.drawEntry(index+1) {
			if _, err := s.Apply(index, EncodeEntry(cmds)); err != nil {
				t.Fatal(err)
			}
			if err := cmp.Or(s.Check(), compareWithWalk(s, g.randomSession(), g.chance())); err != nil {
				t.Fatalf("check failed after %v: %v", cmds, err)
			}
		}
	})
}

func compareWithWalk(s *State, session uint64, lives bool) error {
	return firstError(s.cur.nodes.Scan, func(ino uint64, n *Node) error {
		if n.Parent == 0 {
			return nil
		}
		got, want := s.newRemovalCheck(session), s.newRemovalCheck(session)
		got.checkTree(n, lives)
		height, hasSlots := uint64(0), s.cur.Node(n.Parent).hasSlotsXattr()
		for below, b := range s.cur.nodes.Scan {
			if s.cur.isWithin(below, ino) {
				want.checkNode(below, lives)
				height, hasSlots = max(height, s.cur.depth(below)-s.cur.depth(ino)), hasSlots || b.hasSlotsXattr()
			}
		}
		slices.SortStableFunc(got.recalls, func(a, b Change) int { return cmp.Compare(a.Ino, b.Ino) })
		switch {
		case got.busy != want.busy || (!got.busy && !slices.Equal(got.recalls, want.recalls)):
			return fmt.Errorf("node %d: busy is %v with the recalls %v, want %v with %v", ino, got.busy, got.recalls, want.busy, want.recalls)
		case uint64(s.subtreeHeights.height(ino)) != height || s.cur.HasSlots(n) != hasSlots:
			return fmt.Errorf("node %d: height %d, slots %v; want %d, %v", ino, s.subtreeHeights.height(ino), s.cur.HasSlots(n), height, hasSlots)
		}
		return nil
	})
}

// TestMoveRecallsInBatches renames a directory that contains too many locks to recall in one batch.
// Each attempt to rename it must recall another batch. The rename must succeed once all the locks
// have been released.
func TestMoveRecallsInBatches(t *testing.T) {
	s, q := newFilledState(t, 0, false)
	q.apply(t, s, 1, &statepb.Make{Parent: Root, Name: []byte("old"), Dir: true})
	for i := range uint64(maxRecallsPerAttempt + 10) {
		q.apply(t, s, 1, &statepb.Make{Parent: 2, Name: fmt.Append(nil, i)})
		q.apply(t, s, 2, &statepb.Acquire{Steps: []*statepb.Step{{Ino: 3 + i, Want: uint32(queue.NL)}}})
	}
	for _, want := range []int{maxRecallsPerAttempt, 10, 0} {
		changes := q.apply(t, s, 1, &statepb.Rename{Parent: Root, Name: []byte("old"), NewParent: Root, NewName: []byte("new")})
		code := changes[len(changes)-1].Code
		recalls := slices.DeleteFunc(changes, func(c Change) bool { return c.Kind != Recall })
		if len(recalls) != want || (code == OK) != (want == 0) {
			t.Fatalf("Rename = %v with %d recalls, want %d recalls, and OK only if there are none", code, len(recalls), want)
		}
		for _, c := range recalls {
			q.apply(t, s, 2, &statepb.Release{Ino: c.Ino})
		}
	}
}

// TestMarksOfInterleavedFilesAreSmall checks that the index of busy nodes (subtreeMarks) stays
// compact when locked files are created round-robin in many directories. The index must also shrink
// when most of the locks are released.
func TestMarksOfInterleavedFilesAreSmall(t *testing.T) {
	const dirs, files, firstDir = 64, 2 * blockLen, Root + 1
	s, q := newFilledState(t, 0, false)
	for i := range dirs {
		q.apply(t, s, 1, &statepb.Make{Parent: Root, Name: fmt.Append(nil, i), Dir: true})
	}
	var kept, released []uint64
	for i := range uint64(files) {
		if i%(16*dirs) == 0 {
			kept = append(kept, s.cur.nextIno)
		} else {
			released = append(released, s.cur.nextIno)
		}
		q.apply(t, s, 1, &statepb.Make{Parent: firstDir + i%dirs, Name: fmt.Append(nil, i), Lock: true})
	}
	if n := s.subtreeMarks.blocks.Len(); n > files/16 {
		t.Errorf("%d blocks for %d files, want at most one for 16", n, files)
	}
	for _, ino := range released {
		q.apply(t, s, 1, &statepb.Release{Ino: ino})
	}
	if got := slices.Collect(s.subtreeMarks.entries(firstDir, markLock|1)); !slices.Equal(got, kept) {
		t.Errorf("the marked entries are %v, want %v", got, kept)
	}
	for _, b := range treeItems(s.subtreeMarks.blocks) {
		if cap(b.offsets) > 8*len(b.offsets) {
			t.Errorf("a block with %d entries has capacity %d, want at most 8 times as much", len(b.offsets), cap(b.offsets))
		}
	}
	if err := s.checkSubtrees(); err != nil {
		t.Error(err)
	}
}
