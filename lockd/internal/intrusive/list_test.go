package intrusive

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

type element struct {
	id    int
	links Links[element]
}

func linksOf(e *element) *Links[element] { return &e.links }

func TestListKeepsTheOrderOfASlice(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		var list List[element]
		var elements [5]element
		var want []int
		for _, id := range rapid.SliceOf(rapid.IntRange(0, len(elements)-1)).Draw(t, "toggled") {
			e := &elements[id]
			e.id = id
			if i := slices.Index(want, id); i >= 0 {
				list.Remove(&e.links, linksOf)
				want = slices.Delete(want, i, i+1)
			} else {
				list.PushBack(e, &e.links)
				want = append(want, id)
			}
			var got []int
			for e := list.First(); e != nil; e = e.links.Next() {
				got = append(got, e.id)
			}
			if !slices.Equal(got, want) || !list.IsIntact(linksOf) {
				t.Fatalf("list = %v (intact: %v), want %v", got, list.IsIntact(linksOf), want)
			}
		}
	})
}

func TestIsIntactDetectsAnElementAddedTwice(t *testing.T) {
	var list List[element]
	var a, b element
	list.PushBack(&a, &a.links)
	list.PushBack(&b, &b.links)
	list.PushBack(&a, &a.links)
	if list.IsIntact(linksOf) {
		t.Error("IsIntact = true for a corrupt list")
	}
}
