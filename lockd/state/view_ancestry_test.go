package state

import "testing"

func TestCanDescendFromDetectsLostChanges(t *testing.T) {
	withFile := func(index, nextIno, generation uint64) *View {
		s := newAtLevel(NewestLevel)
		if generation > 0 {
			s.cur.nodes.Set(2, &Node{Ino: 2, Parent: Root, Name: "f", Contents: &Contents{Generation: generation}})
		}
		s.cur.index, s.cur.nextIno = index, nextIno
		return s.View()
	}
	for name, c := range map[string]struct {
		earlier, later *View
		want           bool
	}{
		"a later value":  {withFile(10, 3, 5), withFile(20, 3, 6), true},
		"a removal":      {withFile(10, 3, 5), withFile(20, 3, 0), true},
		"a lost value":   {withFile(10, 3, 5), withFile(20, 3, 4), false},
		"a lost file":    {withFile(10, 3, 5), withFile(20, 2, 0), false},
		"a lost removal": {withFile(10, 3, 0), withFile(20, 3, 5), false},
	} {
		if got := c.later.CanDescendFrom(c.earlier); got != c.want {
			t.Errorf("after %s, CanDescendFrom = %v, want %v", name, got, c.want)
		}
	}
}
