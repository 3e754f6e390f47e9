package state

import (
	"bytes"
	"fmt"
	"path"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/property"
)

// pathGenerations records the last value seen at each path.
type pathGenerations map[string]seenValue

type seenValue struct {
	ino, generation uint64
	value           string
}

// check returns an error if the value at a path has changed without getting a higher generation.
func (seen pathGenerations) check(v *View) error {
	return firstError(v.nodes.Scan, func(ino uint64, n *Node) error {
		if !v.HasGenerationFloors() || n.IsUnlinked() || n.Generation == 0 {
			return nil
		}
		now := seenValue{ino, v.Generation(n), string(n.Value)}
		if now.generation > v.highestGeneration {
			return fmt.Errorf("%+v is above the highest generation, %d", now, v.highestGeneration)
		}
		for _, name := range append([]string{n.Name}, n.Links...) {
			p := path.Join(v.Path(n.Parent), name)
			if was := seen[p]; now != was && now.generation <= was.generation {
				return fmt.Errorf("%s had %+v, and has %+v", p, was, now)
			}
			seen[p] = now
		}
		return nil
	})
}

// TestGenerationNeverRepeatsBelowMovedDirectories moves directories around at random, and checks
// that a later value at the same path always has a higher generation. A move updates each node if
// the step budget allows, and otherwise records one lower bound for the whole subtree. The test
// varies the budget to cover both methods.
func TestGenerationNeverRepeatsBelowMovedDirectories(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		s, seen := newAtLevel(NewestLevel), pathGenerations{}
		s.SetStepsPerEntry(stepsPerMovedNode * rapid.IntRange(0, 4).Draw(t, "small"))
		dirs := []uint64{Root} // directories have values too, so no files are needed
		drawName := func() (uint64, []byte) {
			return rapid.SampledFrom(dirs).Draw(t, "dir"), []byte(rapid.SampledFrom([]string{"a", "b"}).Draw(t, "name"))
		}
		for i := range 150 {
			var done Change
			switch dir, name := drawName(); rapid.IntRange(0, 5).Draw(t, "operation") {
			case 0:
				if s.makeNode(&statepb.Make{Parent: dir, Name: name, Dir: true}, &done); done.Code == OK {
					dirs = append(dirs, done.Ino)
				}
			case 1:
				s.removeNode(&statepb.Remove{Parent: dir, Name: name, Dir: true}, &done)
			case 2, 3:
				to, newName := drawName()
				s.renameNode(&statepb.Rename{Parent: dir, Name: name, NewParent: to, NewName: newName}, &done)
			default:
				s.commitValue(&statepb.Commit{Ino: dir, Posix: true, Change: &statepb.Commit_Whole{Whole: fmt.Append(nil, i)}}, &done)
			}
			if err := seen.check(&s.cur); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestFloorsAreBoundedAndNeverTooLow(t *testing.T) {
	const paths = 3 * maxOwnFloors
	s := newAtLevel(NewestLevel)
	s.cur.highestGeneration = 7
	for i := range uint64(paths) {
		if i == maxOwnFloors && s.cur.floors.floorOf(emptyPathHash.extend("/unused")) != 0 {
			t.Error("an unused path has a floor before floors are shared")
		}
		s.cur.floors.raise(emptyPathHash.extend(fmt.Sprint("/", i)), 1+i%7)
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
		t.Errorf("the table has %d floors, want at most %d", n, maxOwnFloors+sharedFloors)
	}
	for i := range uint64(paths) {
		if floor := s.cur.floors.floorOf(emptyPathHash.extend(fmt.Sprint("/", i))); floor < 1+i%7 {
			t.Fatalf("floor of path %d = %d, want at least %d", i, floor, 1+i%7)
		}
	}
}
