package state

import (
	"maps"
	"slices"
)

// closesRangeCycle reports whether a wait for a byte range would close a cycle of waits, that is, whether a blocking owner waits for
// the requesting owner, directly or through others. As in Linux (fs/locks.c, posix_locks_deadlock), the search covers the waits of
// POSIX owners, here on all files and hosts. It ignores the waits of open file descriptions, because any process with the
// description may unlock.
func (s *State) closesRangeCycle(ino uint64, want *Range) bool {
	if s.cur.rangeWaits == 0 || s.rangeIndex.byOwner[want.owner()] == 0 {
		return false // no other owner waits, or none can wait for this one
	}
	search := rangeCycleSearch{state: s, files: map[uint64]*searchedFile{}, reached: map[rangeOwner]bool{}}
	f := search.file(ino)
	search.reachBlockers(f, want, len(f.waits))
	for i := 0; i < len(search.owners) && !search.reached[want.owner()]; i++ {
		o := search.owners[i]
		for _, ino := range slices.Sorted(maps.Keys(s.rangeIndex.waitFiles[o])) {
			f := search.file(ino)
			for _, place := range f.places[o] {
				search.reachBlockers(f, &f.waits[place].Range, place)
			}
		}
	}
	return search.reached[want.owner()]
}

// rangeCycleSearch finds all owners on which a wait for a byte range depends.
type rangeCycleSearch struct {
	state   *State
	files   map[uint64]*searchedFile
	reached map[rangeOwner]bool
	owners  []rangeOwner // the reached ones, in that order
}

// searchedFile is a file that the search has come to. A lock or wait that has blocked one wait is
// not compared with further ones, so a queue of a thousand waits costs a thousand steps.
type searchedFile struct {
	*fileRanges
	holders   map[rangeOwner]bool
	places    map[rangeOwner][]int // of the waits of POSIX owners
	locksLeft []int                // indexes in held
	waitsLeft []int                // indexes in waits
}

func (c *rangeCycleSearch) file(ino uint64) *searchedFile {
	if f := c.files[ino]; f != nil {
		return f
	}
	f := &searchedFile{holders: map[rangeOwner]bool{}, places: map[rangeOwner][]int{}}
	f.fileRanges, _ = c.state.cur.ranges.Get(ino)
	for i := range f.held {
		f.holders[f.held[i].owner()] = true
		f.locksLeft = append(f.locksLeft, i)
	}
	for i := range f.waits {
		if w := &f.waits[i]; !w.OFD {
			f.places[w.owner()] = append(f.places[w.owner()], i)
		}
		f.waitsLeft = append(f.waitsLeft, i)
	}
	c.state.spend(stepChange + stepLookup*f.size())
	c.files[ino] = f
	return f
}

// reachBlockers reaches the owners of the locks and earlier waits that block a wait at a place.
func (c *rangeCycleSearch) reachBlockers(f *searchedFile, want *Range, place int) {
	reach := func(r *Range) bool {
		if !r.conflicts(want) {
			return false
		}
		if o := r.owner(); !c.reached[o] {
			c.reached[o], c.owners = true, append(c.owners, o)
		}
		return true
	}
	c.state.spend(len(f.locksLeft) + len(f.waitsLeft))
	f.locksLeft = slices.DeleteFunc(f.locksLeft, func(i int) bool { return reach(&f.held[i]) })
	if !f.holders[want.owner()] {
		f.waitsLeft = slices.DeleteFunc(f.waitsLeft, func(i int) bool { return i < place && reach(&f.waits[i].Range) })
	}
}
