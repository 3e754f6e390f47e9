// Package ordered provides the copy-on-write ordered maps of the replicated state. Copying a map
// takes O(1). A later change copies only the tree nodes on the path to the changed element.
//
// Like package state, this package is deterministic: it uses no clocks, randomness, I/O or map
// iteration order.
package ordered

import (
	"cmp"

	"github.com/google/btree"
)

// Degree is the degree of the state's B-trees. The trees are copy-on-write, so after a view is
// taken, a change must clone every tree node from the root down to the changed item. A low degree
// keeps those nodes small and cheap to clone.
const Degree = 16

// Map is an ordered map that can be copied in O(1), for keys that are too sparse for an InodeMap.
// Copies share their values, so replace a value instead of modifying it. The zero value is an empty
// map.
type Map[K cmp.Ordered, V any] struct{ tree *btree.BTreeG[mapItem[K]] }

// mapItem is a key and its value in a Map's B-tree. The value's type is deliberately not a type
// parameter. Each distinct item type would be another instantiation of the generic B-tree, which
// every package that uses a View would have to compile.
type mapItem[K cmp.Ordered] struct {
	key   K
	value any // a *V, or nil if the tree has no such item
}

func valueOf[V any](value any) *V {
	v, _ := value.(*V)
	return v
}

// Fork returns a copy that may be changed. The original must not be changed afterwards.
func (m *Map[K, V]) Fork() Map[K, V] {
	if m.Len() == 0 {
		return Map[K, V]{}
	}
	tree := *m.tree // Clone writes to its receiver, which other goroutines may be reading
	return Map[K, V]{tree.Clone()}
}

func (m *Map[K, V]) Len() int {
	if m.tree == nil {
		return 0
	}
	return m.tree.Len()
}

// Get returns the value of a key, or nil.
func (m *Map[K, V]) Get(key K) *V {
	if m.tree == nil {
		return nil
	}
	item, _ := m.tree.Get(mapItem[K]{key: key})
	return valueOf[V](item.value)
}

func (m *Map[K, V]) Set(key K, value V) {
	if m.tree == nil {
		less := func(a, b mapItem[K]) bool { return a.key < b.key }
		m.tree = btree.NewWithFreeListG(Degree, less, btree.NewFreeListG[mapItem[K]](0))
	}
	m.tree.ReplaceOrInsert(mapItem[K]{key, &value})
}

// Delete removes a key and returns its value, or nil.
func (m *Map[K, V]) Delete(key K) *V {
	if m.tree == nil {
		return nil
	}
	item, _ := m.tree.Delete(mapItem[K]{key: key})
	return valueOf[V](item.value)
}

// Last returns the value of the highest key, or nil.
func (m *Map[K, V]) Last() *V {
	if m.tree == nil {
		return nil
	}
	item, _ := m.tree.Max()
	return valueOf[V](item.value)
}

// Values yields the values in the order of their keys, until yield returns false.
func (m *Map[K, V]) Values(yield func(*V) bool) {
	if m.tree != nil {
		m.tree.Ascend(func(item mapItem[K]) bool { return yield(valueOf[V](item.value)) })
	}
}
