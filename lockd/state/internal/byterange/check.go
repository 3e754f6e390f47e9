package byterange

import "fmt"

// Check returns an error if an invariant is broken. isDelayed means that the file is in a lock
// delay, during which a request may be waiting even though nothing conflicts with it.
func (f *File) Check(isDelayed bool) error {
	last := map[OwnerKey]Range{}
	var reach, writes ownersReach
	for e := range f.Locks.All {
		r := &e.Range
		if !r.hasValidBounds() {
			return fmt.Errorf("%+v is not a valid range", *r)
		}
		if l, ok := last[r.OwnerKey()]; ok && r.overlapsOrContinues(&l) {
			return fmt.Errorf("%+v overlaps or continues %+v", *r, l)
		}
		last[r.OwnerKey()] = *r
		if (r.Write && reach.endOfOthers(r.OwnerKey()) > r.Start) || writes.endOfOthers(r.OwnerKey()) > r.Start {
			return fmt.Errorf("%+v conflicts with another", *r)
		}
		reach.add(r)
		if r.Write {
			writes.add(r)
		}
	}

	overtakers := map[OwnerKey]bool{}
	for w := range f.Waits.All {
		blocker, _ := f.FindBlocker(&w.Range, w.Place)
		isWellFormed := w.hasValidBounds() && w.ID != 0
		isGrantable := blocker == nil && !isDelayed
		if !isWellFormed || f.FindWait(w.Session, w.ID) != w || isGrantable {
			return fmt.Errorf("%+v is not a valid wait", *w)
		}
		if _, hasLock := last[w.OwnerKey()]; hasLock {
			overtakers[w.OwnerKey()] = true
		}
	}

	locks, waits := f.Locks.Len(), f.Waits.Len()
	got := [...]int{f.locksByOwner.Len(), f.WaitsByStart.Len(), f.waitsByOwner.Len(), f.waitsByID.Len(), f.overtakers}
	if want := [...]int{locks, waits, waits, waits, len(overtakers)}; got != want {
		return fmt.Errorf("the trees and the overtakers count %v, want %v", got, want)
	}
	return nil
}

func (r *Range) hasValidBounds() bool { return r.Start <= r.End && r.End <= MaxOffset }

// overlapsOrContinues reports whether r overlaps the range that starts before it, or directly
// follows that range in the same mode.
func (r *Range) overlapsOrContinues(previous *Range) bool {
	isAdjacent := r.Start == previous.End+1
	return r.Start <= previous.End || (isAdjacent && r.Write == previous.Write)
}

// ownersReach tracks the two owners whose byte ranges extend furthest into a file. Check uses it to
// find overlaps between owners in a single pass. The end offsets are exclusive.
type ownersReach struct {
	first, second struct {
		owner OwnerKey
		end   uint64
	}
}

func (f *ownersReach) add(r *Range) {
	switch end := r.End + 1; {
	case r.OwnerKey() == f.first.owner:
		f.first.end = max(f.first.end, end)
	case end > f.first.end:
		f.second = f.first
		f.first.owner, f.first.end = r.OwnerKey(), end
	case end > f.second.end:
		f.second.owner, f.second.end = r.OwnerKey(), end
	}
}

// endOfOthers returns the offset just past the last byte that is covered by any owner other than o.
func (f *ownersReach) endOfOthers(o OwnerKey) uint64 {
	if f.first.owner == o {
		return f.second.end
	}
	return f.first.end
}
