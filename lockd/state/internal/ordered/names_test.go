package ordered

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// TestNamesMatchSortedMaps adds and deletes short and long names, and checks that the index always
// agrees with plain maps. Copies of the index must not be affected by later changes.
func TestNamesMatchSortedMaps(t *testing.T) {
	const maxNameLen = 255
	random := rand.New(rand.NewPCG(1, 2))
	drawName := func() string {
		return fmt.Sprint(random.IntN(60)) + strings.Repeat("x", []int{0, longName - 2, longName - 1, maxNameLen - 2}[random.IntN(4)])
	}
	x, dirs := NewNames(), []map[string]uint64{{}, {}, {}}
	for round := range 60 {
		copied, before := x.Copy(), maps.Clone(dirs[1])
		for range 300 {
			dir, name := random.Uint64N(3), drawName()
			was := dirs[dir][name]
			if got := x.Get(dir, name); got != was {
				t.Fatalf("%d/%s is node %d, want %d", dir, name, got, was)
			}
			if round%30 >= 8 || random.IntN(5) == 0 {
				x.Delete(dir, name)
				delete(dirs[dir], name)
			} else if ino := random.Uint64(); x.Add(dir, name, ino) != (was == 0) {
				t.Fatalf("wrong result of adding %d/%s, which was node %d", dir, name, was)
			} else if was == 0 {
				dirs[dir][name] = ino
			}
		}
		for _, after := range []string{"", drawName()} {
			var want []NameEntry
			for _, name := range slices.Sorted(maps.Keys(before)) {
				if name > after {
					want = append(want, NameEntry{name, before[name]})
				}
			}
			if got := slices.Collect(copied.After(1, after)); !slices.Equal(got, want) {
				t.Fatalf("after %q: %v, want %v", after, got, want)
			}
		}
		if want := len(dirs[0]) + len(dirs[1]) + len(dirs[2]); x.Len() != want || x.blocks.Len() > want {
			t.Fatalf("%d names in %d blocks, want %d", x.Len(), x.blocks.Len(), want)
		}
	}
}
