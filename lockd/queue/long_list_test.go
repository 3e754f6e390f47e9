package queue

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// TestLongWaitListKeepsItsOrder checks that a wait list that is long enough to be indexed stays in
// the right order while requests and conversions are added and canceled at every position.
func TestLongWaitListKeepsItsOrder(t *testing.T) {
	const holders, blocker = 100, -1
	rng := rand.New(rand.NewPCG(1, 2))
	q := New[int](EX)
	q.Request(Request[int]{Holder: blocker, Mode: EX})
	for h := range holders / 2 {
		q.Request(Request[int]{Holder: h, Mode: NL})
	}
	var lists [2][]int // conversions, new requests
	for step := range 2000 {
		h := rng.IntN(holders)
		list := &lists[2*h/holders]
		r := Request[int]{Holder: h, Mode: PR, Flags: []Flags{0, HeadQue}[rng.IntN(2)]}
		switch i := slices.Index(*list, h); {
		case i >= 0:
			q.Cancel(h)
			*list = slices.Delete(*list, i, i+1)
		case r.Flags == HeadQue:
			*list = slices.Insert(*list, 0, h)
		default:
			*list = append(*list, h)
		}
		if slices.Contains(*list, h) && q.GrantedMode(h) == NL {
			q.Convert(r)
		} else if slices.Contains(*list, h) {
			q.Request(r)
		}
		if step%7 == 0 {
			q = q.Clone()
		}
		var got []int
		for e := range q.WaitingEntries() {
			got = append(got, e.Holder)
		}
		if want := slices.Concat(lists[:]...); !slices.Equal(got, want) || q.IsConverting(h) != slices.Contains(lists[0], h) {
			t.Fatalf("step %d: the waiters are %v, want %v", step, got, want)
		}
		if err := q.checkWaitList(); err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
	}
}

// TestLongListOfLocksFindsConflicts checks that the queue finds the right conflicting locks in a
// list that is long enough to be indexed, while locks are granted, lowered and released at every
// position.
func TestLongListOfLocksFindsConflicts(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	q := New[int](EX)
	for step := range 2000 {
		switch h := rng.IntN(300); q.GrantedMode(h) {
		case None:
			q.TryGrant(Request[int]{Holder: h, Mode: []Mode{NL, NL, CR, PR}[rng.IntN(4)]})
		case NL:
			q.Lower(h, None)
		default:
			q.Lower(h, NL)
		}
		if step%7 == 0 {
			q = q.Clone()
		}
		m := NL + Mode(step%6)
		want := slices.DeleteFunc(slices.Collect(q.Holders()), func(h int) bool { return Compatible(q.GrantedMode(h), m) })
		if got := slices.Collect(q.ConflictingHolders(m)); !slices.Equal(got, want) || q.ConflictCount(m) != len(want) {
			t.Fatalf("step %d: %v conflict with %v (counted: %d), want %v", step, got, m, q.ConflictCount(m), want)
		}
	}
}
