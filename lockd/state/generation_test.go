package state

import (
	"bytes"
	"fmt"
	"testing"
)

// pathGenerations has the last node with a value that was seen at each path.
type pathGenerations map[string]*Node

// check returns an error if another value has a generation that its path has had.
func (seen pathGenerations) check(v *View) error {
	return firstError(v.nodes.Scan, func(ino uint64, n *Node) error {
		if !v.HasGenerationFloors() || n.IsOrphan() || n.Generation == 0 {
			return nil
		}
		for _, name := range append([]string{n.Name}, n.Links...) {
			p := v.pathIn(n.Parent, name)
			if was := seen[p]; was != nil && (n.Generation < was.Generation || n.Generation == was.Generation && ino != was.Ino) {
				return fmt.Errorf("%s had generation %d as node %d, and has %d as node %d", p, was.Generation, was.Ino, n.Generation, ino)
			}
			seen[p] = n
		}
		return nil
	})
}

func TestFloorsAreBoundedAndNeverTooLow(t *testing.T) {
	const paths = 3 * maxOwnFloors
	s := New()
	s.cur.level = NewestLevel
	for i := range uint64(paths) {
		if i == maxOwnFloors && s.cur.floorOf("/unused") != 0 {
			t.Error("an unused path has a floor before floors are shared")
		}
		s.leavePath(fmt.Sprint("/", i), 1+i%7)
	}
	var snapshot bytes.Buffer
	if _, err := s.View().WriteTo(&snapshot); err != nil {
		t.Fatal(err)
	}
	s, err := ReadSnapshot(&snapshot)
	if err != nil {
		t.Fatal(err)
	}
	if n := s.cur.floors.Len(); n > maxOwnFloors+sharedFloors {
		t.Errorf("%d floors", n)
	}
	for i := range uint64(paths) {
		if floor := s.cur.floorOf(fmt.Sprint("/", i)); floor < 1+i%7 {
			t.Fatalf("path %d has the floor %d", i, floor)
		}
	}
}
