package state

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// TestMoveFindsWhatWalkFinds compares the indexes of the tree with a walk over all nodes, after each
// entry of a random log.
func TestMoveFindsWhatWalkFinds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := New()
		g := &commandGenerator{t: t, state: s}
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
			if err := cmp.Or(s.Check(), compareWithWalk(s, g.randomSession(), g.chance("lives"))); err != nil {
				t.Fatalf("%v: %v", cmds, err)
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
		height, hasSlots := uint64(0), s.cur.Node(n.Parent).isSemaphore()
		for below, b := range s.cur.nodes.Scan {
			if s.cur.isWithin(below, ino) {
				want.checkNode(below, lives)
				height, hasSlots = max(height, s.cur.depth(below)-s.cur.depth(ino)), hasSlots || b.isSemaphore()
			}
		}
		slices.SortStableFunc(got.recalls, func(a, b Change) int { return cmp.Compare(a.Ino, b.Ino) })
		switch {
		case got.busy != want.busy || !got.busy && !slices.Equal(got.recalls, want.recalls):
			return fmt.Errorf("node %d: busy is %v with the recalls %v, want %v with %v", ino, got.busy, got.recalls, want.busy, want.recalls)
		case uint64(s.subtreeHeights.height(ino)) != height || s.cur.HasSlots(n) != hasSlots:
			return fmt.Errorf("node %d: height %d, slots %v; want %d, %v", ino, s.subtreeHeights.height(ino), s.cur.HasSlots(n), height, hasSlots)
		}
		return nil
	})
}

// TestMoveRecallsInParts moves a directory below which another session has more locks than one attempt recalls.
func TestMoveRecallsInParts(t *testing.T) {
	s, q := newFilledState(t, 0, false)
	q.apply(t, s, 0, &statepb.RaiseLevel{Level: NewestLevel})
	q.apply(t, s, 1, &statepb.Make{Parent: Root, Name: []byte("old"), Dir: true})
	for i := range uint64(recallsAtOnce + 10) {
		q.apply(t, s, 1, &statepb.Make{Parent: 2, Name: fmt.Append(nil, i)})
		q.apply(t, s, 2, &statepb.Acquire{Steps: []*statepb.Step{{Ino: 3 + i, Want: uint32(queue.NL)}}})
	}
	for _, want := range []int{recallsAtOnce, 10, 0} {
		changes := q.apply(t, s, 1, &statepb.Rename{Parent: Root, Name: []byte("old"), NewParent: Root, NewName: []byte("new")})
		code := changes[len(changes)-1].Code
		recalls := slices.DeleteFunc(changes, func(c Change) bool { return c.Kind != Recall })
		if len(recalls) != want || (code == OK) != (want == 0) {
			t.Fatalf("%v with %d recalls, want %d", code, len(recalls), want)
		}
		for _, c := range recalls {
			q.apply(t, s, 2, &statepb.Release{Ino: c.Ino})
		}
	}
}
