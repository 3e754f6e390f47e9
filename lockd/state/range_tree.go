package state

import (
	"cmp"
	"iter"
	"math"
)

// rangeEntry is a byte-range lock or a wait for one. It is immutable.
type rangeEntry struct {
	RangeWait
	place uint64 // grows from each wait of a file to the next one; 0 for a lock. No snapshot has it
}

// rangeOrder is a type without fields that names an order of entries.
type rangeOrder interface{ compare(a, b *rangeEntry) int }

// The orders of the locks of a file.
type (
	locksByStart struct{}
	locksByOwner struct{}
)

func (locksByStart) compare(a, b *rangeEntry) int {
	if a.Start != b.Start {
		return cmp.Compare(a.Start, b.Start)
	}
	return compareOwners(a, b, 0, 0)
}

func (locksByOwner) compare(a, b *rangeEntry) int { return compareOwners(a, b, a.End, b.End) }

// The orders of the waits of a file.
type (
	waitsByPlace struct{}
	waitsByStart struct{} // the waits of a line follow each other, see isSameLine
	waitsByOwner struct{}
	waitsByID    struct{}
)

func (waitsByPlace) compare(a, b *rangeEntry) int { return cmp.Compare(a.place, b.place) }

func (waitsByStart) compare(a, b *rangeEntry) int {
	switch {
	case a.Start != b.Start:
		return cmp.Compare(a.Start, b.Start)
	case a.End != b.End:
		return cmp.Compare(a.End, b.End)
	case a.Write == b.Write:
		return cmp.Compare(a.place, b.place)
	case a.Write:
		return 1
	}
	return -1
}

func (waitsByOwner) compare(a, b *rangeEntry) int { return compareOwners(a, b, a.place, b.place) }

func (waitsByID) compare(a, b *rangeEntry) int {
	return cmp.Or(cmp.Compare(a.Session, b.Session), cmp.Compare(a.ID, b.ID))
}

// compareOwners orders entries by session and owner, and those of one owner by the two numbers.
func compareOwners(a, b *rangeEntry, x, y uint64) int {
	switch {
	case a.Session != b.Session:
		return cmp.Compare(a.Session, b.Session)
	case a.Owner != b.Owner:
		return cmp.Compare(a.Owner, b.Owner)
	}
	return cmp.Compare(x, y)
}

// rangeTree is an immutable search tree that is balanced by weight. nil is the empty tree. Unlike a
// B-tree of a library it knows how far each subtree reaches, so it finds overlapping ranges
// quickly. Its shape depends on its history, so no result and no count of steps may depend on the
// shape.
type rangeTree[O rangeOrder] struct {
	entry       *rangeEntry
	left, right *rangeTree[O]
	size        int
	reach       uint64 // the offset after the last byte of any entry
	writeReach  uint64 // likewise of the entries for writing
	firstPlace  uint64 // the lowest place of any entry
}

// A subtree may weigh maxImbalance times as much as its sibling. A single rotation restores that
// if the inner grandchild weighs less than rotationRatio times the outer one. Only these two
// integers keep such a tree balanced (Hirai and Yamamoto, "Balancing weight-balanced trees").
const (
	maxImbalance  = 3
	rotationRatio = 2
)

func newRangeTree[O rangeOrder](left *rangeTree[O], e *rangeEntry, right *rangeTree[O]) *rangeTree[O] {
	t := &rangeTree[O]{entry: e, left: left, right: right, size: 1, reach: e.End + 1, firstPlace: e.place}
	if e.Write {
		t.writeReach = t.reach
	}
	t.include(left)
	t.include(right)
	return t
}

func (t *rangeTree[O]) include(child *rangeTree[O]) {
	if child != nil {
		t.size, t.firstPlace = t.size+child.size, min(t.firstPlace, child.firstPlace)
		t.reach, t.writeReach = max(t.reach, child.reach), max(t.writeReach, child.writeReach)
	}
}

// newBalancedTree is newRangeTree for two subtrees of which one has gained or lost an entry.
func newBalancedTree[O rangeOrder](l *rangeTree[O], e *rangeEntry, r *rangeTree[O]) *rangeTree[O] {
	switch left, right := l.Len()+1, r.Len()+1; {
	case right > maxImbalance*left:
		if inner := r.left; inner.Len()+1 >= rotationRatio*(r.right.Len()+1) {
			return newRangeTree(newRangeTree(l, e, inner.left), inner.entry, newRangeTree(inner.right, r.entry, r.right))
		}
		return newRangeTree(newRangeTree(l, e, r.left), r.entry, r.right)
	case left > maxImbalance*right:
		if inner := l.right; inner.Len()+1 >= rotationRatio*(l.left.Len()+1) {
			return newRangeTree(newRangeTree(l.left, l.entry, inner.left), inner.entry, newRangeTree(inner.right, e, r))
		}
		return newRangeTree(l.left, l.entry, newRangeTree(l.right, e, r))
	}
	return newRangeTree(l, e, r)
}

// Len returns the number of entries.
func (t *rangeTree[O]) Len() int {
	if t == nil {
		return 0
	}
	return t.size
}

// Insert returns the tree with an entry, in place of one that compares equal.
func (t *rangeTree[O]) Insert(e *rangeEntry) *rangeTree[O] {
	if t == nil {
		return newRangeTree[O](nil, e, nil)
	}
	var order O
	switch c := order.compare(e, t.entry); {
	case c < 0:
		return newBalancedTree(t.left.Insert(e), t.entry, t.right)
	case c > 0:
		return newBalancedTree(t.left, t.entry, t.right.Insert(e))
	}
	return newRangeTree(t.left, e, t.right)
}

// Delete returns the tree without an entry that it has.
func (t *rangeTree[O]) Delete(e *rangeEntry) *rangeTree[O] {
	var order O
	switch c := order.compare(e, t.entry); {
	case c < 0:
		return newBalancedTree(t.left.Delete(e), t.entry, t.right)
	case c > 0:
		return newBalancedTree(t.left, t.entry, t.right.Delete(e))
	}
	return concatTrees(t.left, t.right)
}

// concatTrees returns a tree with the entries of two siblings.
func concatTrees[O rangeOrder](left, right *rangeTree[O]) *rangeTree[O] {
	if left == nil || right == nil {
		return cmp.Or(left, right)
	}
	first := right.Min()
	return newBalancedTree(left, first, right.Delete(first))
}

// Min returns the first entry, or nil.
func (t *rangeTree[O]) Min() (first *rangeEntry) {
	for ; t != nil; t = t.left {
		first = t.entry
	}
	return first
}

// Next returns the first entry from a key on, or nil.
func (t *rangeTree[O]) Next(key *rangeEntry) (next *rangeEntry) {
	var order O
	for t != nil {
		if order.compare(key, t.entry) <= 0 {
			next, t = t.entry, t.left
		} else {
			t = t.right
		}
	}
	return next
}

// Rank returns the number of entries before a key.
func (t *rangeTree[O]) Rank(key *rangeEntry) (rank int) {
	var order O
	for t != nil {
		if order.compare(key, t.entry) <= 0 {
			t = t.left
		} else {
			rank, t = rank+t.left.Len()+1, t.right
		}
	}
	return rank
}

// All yields the entries in order, until yield returns false.
func (t *rangeTree[O]) All(yield func(*rangeEntry) bool) { t.ascend(nil, yield) }

// From yields the entries from a key on.
func (t *rangeTree[O]) From(key *rangeEntry) iter.Seq[*rangeEntry] {
	return func(yield func(*rangeEntry) bool) { t.ascend(key, yield) }
}

func (t *rangeTree[O]) ascend(from *rangeEntry, yield func(*rangeEntry) bool) (wantsMore bool) {
	var order O
	switch {
	case t == nil:
		return true
	case from != nil && order.compare(from, t.entry) > 0:
		return t.right.ascend(from, yield)
	}
	return t.left.ascend(from, yield) && yield(t.entry) && t.right.ascend(nil, yield)
}

// rangeQuery selects the entries that would conflict with a request if they had another owner. It
// needs a tree that is ordered by start.
type rangeQuery struct {
	want   *Range
	before uint64      // only entries with a lower place
	from   *rangeEntry // only entries from this key on; nil: all
}

// anyPlace is behind all locks and waits.
const anyPlace = math.MaxUint64

func (q *rangeQuery) matches(e *rangeEntry) bool { return e.place < q.before && e.excludes(q.want) }

func (t *rangeTree[O]) mayMatch(q *rangeQuery) bool {
	return t != nil && t.firstPlace < q.before && (t.writeReach > q.want.Start || q.want.Write && t.reach > q.want.Start)
}

// Search yields the entries that match, in order.
func (t *rangeTree[O]) Search(q rangeQuery) iter.Seq[*rangeEntry] {
	return func(yield func(*rangeEntry) bool) { t.search(&q, yield) }
}

func (t *rangeTree[O]) search(q *rangeQuery, yield func(*rangeEntry) bool) (wantsMore bool) {
	var order O
	switch {
	case !t.mayMatch(q):
		return true
	case q.from != nil && order.compare(q.from, t.entry) > 0:
		return t.right.search(q, yield)
	}
	return t.left.search(q, yield) && t.entry.Start <= q.want.End && (!q.matches(t.entry) || yield(t.entry)) && t.right.search(q, yield)
}

// Extract calls take with the entries that match, in order, and returns the tree without those for
// which it returned true. That tree is only for further searches, since it may be out of balance.
func (t *rangeTree[O]) Extract(q *rangeQuery, take func(*rangeEntry) bool) *rangeTree[O] {
	if !t.mayMatch(q) {
		return t
	}
	left, right := t.left.Extract(q, take), t.right
	isTaken := q.matches(t.entry) && take(t.entry)
	if t.entry.Start <= q.want.End {
		right = right.Extract(q, take)
	}
	switch {
	case isTaken:
		return concatTrees(left, right)
	case left == t.left && right == t.right:
		return t
	}
	return newRangeTree(left, t.entry, right)
}
