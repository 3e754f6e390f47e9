package byterange

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

// TestTreeAgreesWithList inserts and deletes waiting requests, and checks that every query gives
// the same result on the tree as on a sorted list.
func TestTreeAgreesWithList(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		var tree *Tree[WaitsByStart]
		var list []*Entry
		draw := func(place uint64) *Entry {
			start := rapid.Uint64Range(0, 40).Draw(t, "start")
			e := NewLock(Range{Start: start, End: start + rapid.Uint64Range(0, 9).Draw(t, "length"), Write: rapid.Bool().Draw(t, "write")})
			e.Place = place
			return e
		}
		for place := uint64(1); place <= 80; place++ {
			if len(list) > 0 && rapid.IntRange(0, 3).Draw(t, "op") == 3 {
				i := rapid.IntRange(0, len(list)-1).Draw(t, "index")
				tree = tree.Delete(list[i])
				list = slices.Delete(list, i, i+1)
			} else {
				e := draw(place)
				i, _ := slices.BinarySearchFunc(list, e, WaitsByStart{}.Compare)
				tree, list = tree.Insert(e), slices.Insert(list, i, e)
			}
			key := draw(rapid.Uint64Range(0, place).Draw(t, "before"))
			rank, _ := slices.BinarySearchFunc(list, key, WaitsByStart{}.Compare)
			q := Query{Want: &key.Range, Before: key.Place}
			var taken []*Entry
			rest := tree.Extract(&q, func(e *Entry) bool {
				taken = append(taken, e)
				return true
			})
			switch want := slices.DeleteFunc(slices.Clone(list), func(e *Entry) bool { return !q.matches(e) }); {
			case !isBalanced(tree):
				t.Fatal("the tree is out of balance")
			case tree.Rank(key) != rank || !slices.Equal(slices.Collect(tree.From(key)), list[rank:]):
				t.Fatalf("Rank or From disagrees with the list for key %+v", key)
			case !slices.Equal(slices.Collect(tree.Search(q)), want) || !slices.Equal(taken, want):
				t.Fatalf("Search or Extract matched the wrong entries for %+v", key)
			case !slices.Equal(slices.Collect(rest.All), slices.DeleteFunc(slices.Clone(list), q.matches)):
				t.Fatalf("Extract left the wrong entries in the tree for %+v", key)
			}
		}
	})
}

func isBalanced[O Order](t *Tree[O]) bool {
	if t == nil {
		return true
	}
	left, right := t.left.Len()+1, t.right.Len()+1
	return max(left, right) <= maxImbalance*min(left, right) && isBalanced(t.left) && isBalanced(t.right)
}
