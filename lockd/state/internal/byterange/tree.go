package byterange

import (
	"cmp"
	"iter"
	"math"
)

// Entry is a byte-range lock or a waiting request for one. It is immutable.
type Entry struct {
	Wait
	// Place orders a file's waiting requests by arrival. It is 0 for a granted lock, and is not
	// saved in snapshots.
	Place uint64
}

// Order defines the sort order of a Tree. Implementations are empty structs.
type Order interface{ Compare(a, b *Entry) int }

// These types define the orders in which a file's locks can be sorted.
type (
	LocksByStart struct{}
	locksByOwner struct{}
)

func (LocksByStart) Compare(a, b *Entry) int {
	if a.Start != b.Start {
		return cmp.Compare(a.Start, b.Start)
	}
	return compareOwners(a, b, 0, 0)
}

func (locksByOwner) Compare(a, b *Entry) int { return compareOwners(a, b, a.End, b.End) }

// These types define the orders in which a file's waiting requests can be sorted.
type (
	WaitsByPlace struct{}
	WaitsByStart struct{} // keeps the waits of a line adjacent; see isSameLine
	waitsByOwner struct{}
	waitsByID    struct{}
)

func (WaitsByPlace) Compare(a, b *Entry) int { return cmp.Compare(a.Place, b.Place) }

func (WaitsByStart) Compare(a, b *Entry) int {
	switch {
	case a.Start != b.Start:
		return cmp.Compare(a.Start, b.Start)
	case a.End != b.End:
		return cmp.Compare(a.End, b.End)
	case a.Write == b.Write:
		return cmp.Compare(a.Place, b.Place)
	case a.Write:
		return 1
	}
	return -1
}

func (waitsByOwner) Compare(a, b *Entry) int { return compareOwners(a, b, a.Place, b.Place) }

func (waitsByID) Compare(a, b *Entry) int {
	return cmp.Or(cmp.Compare(a.Session, b.Session), cmp.Compare(a.ID, b.ID))
}

// compareOwners compares a and b by session and then by owner. x and y are secondary sort keys for
// a and b respectively, and break a tie.
func compareOwners(a, b *Entry, x, y uint64) int {
	switch {
	case a.Session != b.Session:
		return cmp.Compare(a.Session, b.Session)
	case a.Owner != b.Owner:
		return cmp.Compare(a.Owner, b.Owner)
	}
	return cmp.Compare(x, y)
}

// Tree is an immutable, weight-balanced interval tree; nil is the empty tree. Unlike a
// general-purpose B-tree, it tracks the highest offset in each subtree, so it finds overlapping
// ranges quickly. Its shape depends on the order of past operations, so neither results nor step
// counts may depend on the shape.
type Tree[O Order] struct {
	entry       *Entry
	left, right *Tree[O]
	size        int
	reach       uint64 // the offset after the last byte of any entry
	writeReach  uint64 // the same, for write entries only
	firstPlace  uint64 // the lowest place of any entry
}

// These parameters keep the tree balanced. A subtree may weigh up to maxImbalance times as much as
// its sibling. Rebalancing takes a single rotation if the inner grandchild weighs less than
// rotationRatio times the outer one. No integers other than 3 and 2 work (Hirai and Yamamoto,
// "Balancing weight-balanced trees").
const (
	maxImbalance  = 3
	rotationRatio = 2
)

func newTree[O Order](left *Tree[O], e *Entry, right *Tree[O]) *Tree[O] {
	t := &Tree[O]{entry: e, left: left, right: right, size: 1, reach: e.End + 1, firstPlace: e.Place}
	if e.Write {
		t.writeReach = t.reach
	}
	t.include(left)
	t.include(right)
	return t
}

func (t *Tree[O]) include(child *Tree[O]) {
	if child != nil {
		t.size, t.firstPlace = t.size+child.size, min(t.firstPlace, child.firstPlace)
		t.reach, t.writeReach = max(t.reach, child.reach), max(t.writeReach, child.writeReach)
	}
}

// newBalancedTree is like newTree, but rebalances after one of the subtrees has gained or lost an
// entry.
func newBalancedTree[O Order](l *Tree[O], e *Entry, r *Tree[O]) *Tree[O] {
	switch left, right := l.Len()+1, r.Len()+1; {
	case right > maxImbalance*left:
		if inner := r.left; inner.Len()+1 >= rotationRatio*(r.right.Len()+1) {
			return newTree(newTree(l, e, inner.left), inner.entry, newTree(inner.right, r.entry, r.right))
		}
		return newTree(newTree(l, e, r.left), r.entry, r.right)
	case left > maxImbalance*right:
		if inner := l.right; inner.Len()+1 >= rotationRatio*(l.left.Len()+1) {
			return newTree(newTree(l.left, l.entry, inner.left), inner.entry, newTree(inner.right, e, r))
		}
		return newTree(l.left, l.entry, newTree(l.right, e, r))
	}
	return newTree(l, e, r)
}

// Len returns the number of entries.
func (t *Tree[O]) Len() int {
	if t == nil {
		return 0
	}
	return t.size
}

// Insert returns a new tree that contains e, replacing any entry that compares equal.
func (t *Tree[O]) Insert(e *Entry) *Tree[O] {
	if t == nil {
		return newTree[O](nil, e, nil)
	}
	var order O
	switch c := order.Compare(e, t.entry); {
	case c < 0:
		return newBalancedTree(t.left.Insert(e), t.entry, t.right)
	case c > 0:
		return newBalancedTree(t.left, t.entry, t.right.Insert(e))
	}
	return newTree(t.left, e, t.right)
}

// Delete returns a new tree without e, which must be present.
func (t *Tree[O]) Delete(e *Entry) *Tree[O] {
	var order O
	switch c := order.Compare(e, t.entry); {
	case c < 0:
		return newBalancedTree(t.left.Delete(e), t.entry, t.right)
	case c > 0:
		return newBalancedTree(t.left, t.entry, t.right.Delete(e))
	}
	return concatTrees(t.left, t.right)
}

// concatTrees merges two sibling subtrees into one tree.
func concatTrees[O Order](left, right *Tree[O]) *Tree[O] {
	if left == nil || right == nil {
		return cmp.Or(left, right)
	}
	first := right.Min()
	return newBalancedTree(left, first, right.Delete(first))
}

// Min returns the first entry, or nil.
func (t *Tree[O]) Min() (first *Entry) {
	for ; t != nil; t = t.left {
		first = t.entry
	}
	return first
}

// Next returns the first entry at or after key, or nil.
func (t *Tree[O]) Next(key *Entry) (next *Entry) {
	var order O
	for t != nil {
		if order.Compare(key, t.entry) <= 0 {
			next, t = t.entry, t.left
		} else {
			t = t.right
		}
	}
	return next
}

// Rank returns the number of entries before a key.
func (t *Tree[O]) Rank(key *Entry) (rank int) {
	var order O
	for t != nil {
		if order.Compare(key, t.entry) <= 0 {
			t = t.left
		} else {
			rank, t = rank+t.left.Len()+1, t.right
		}
	}
	return rank
}

// All yields the entries in order, until yield returns false.
func (t *Tree[O]) All(yield func(*Entry) bool) { t.ascend(nil, yield) }

// From yields the entries at or after key, in order.
func (t *Tree[O]) From(key *Entry) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) { t.ascend(key, yield) }
}

func (t *Tree[O]) ascend(from *Entry, yield func(*Entry) bool) (wantsMore bool) {
	var order O
	switch {
	case t == nil:
		return true
	case from != nil && order.Compare(from, t.entry) > 0:
		return t.right.ascend(from, yield)
	}
	return t.left.ascend(from, yield) && yield(t.entry) && t.right.ascend(nil, yield)
}

// Query selects the entries that conflict with a request, regardless of their owner. It works only
// on trees that are ordered by start offset.
type Query struct {
	Want   *Range
	Before uint64 // only entries with a lower place
	from   *Entry // only entries at or after this key; nil: all
}

// AnyPlace is greater than every Entry.Place. Use it as Query.Before to match entries at any
// position in the queue.
const AnyPlace = math.MaxUint64

func (q *Query) matches(e *Entry) bool { return e.Place < q.Before && e.excludes(q.Want) }

func (t *Tree[O]) mayMatch(q *Query) bool {
	if t == nil || t.firstPlace >= q.Before {
		return false
	}
	return t.writeReach > q.Want.Start || (q.Want.Write && t.reach > q.Want.Start)
}

// Search yields the entries that match, in order.
func (t *Tree[O]) Search(q Query) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) { t.search(&q, yield) }
}

func (t *Tree[O]) search(q *Query, yield func(*Entry) bool) (wantsMore bool) {
	var order O
	switch {
	case !t.mayMatch(q):
		return true
	case q.from != nil && order.Compare(q.from, t.entry) > 0:
		return t.right.search(q, yield)
	}
	if !t.left.search(q, yield) {
		return false
	}
	if t.entry.Start > q.Want.End {
		return false
	}
	if q.matches(t.entry) && !yield(t.entry) {
		return false
	}
	return t.right.search(q, yield)
}

// Extract calls the take callback for each matching entry, in order. It returns a tree without the
// entries for which the callback returned true. The result may be unbalanced, so use it only for
// further searches.
func (t *Tree[O]) Extract(q *Query, take func(*Entry) bool) *Tree[O] {
	if !t.mayMatch(q) {
		return t
	}
	left, right := t.left.Extract(q, take), t.right
	isTaken := q.matches(t.entry) && take(t.entry)
	if t.entry.Start <= q.Want.End {
		right = right.Extract(q, take)
	}
	switch {
	case isTaken:
		return concatTrees(left, right)
	case left == t.left && right == t.right:
		return t
	}
	return newTree(left, t.entry, right)
}
