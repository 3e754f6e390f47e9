package state

import "slices"

// rangeEdit is a change of the byte ranges of one file. It keeps all counts up to date, and notes
// which bytes were freed, since only the waits for these can have become grantable.
type rangeEdit struct {
	*fileRanges
	state                *State
	ino                  uint64
	freedStart, freedEnd uint64 // inclusive; the start is beyond the end while nothing was freed
}

// rangePasses is about how often a change looks at each byte range of its file.
const rangePasses = 4

// editRanges begins a change. If the caller changes anything, it must call store afterwards.
func (s *State) editRanges(ino uint64) *rangeEdit {
	f, _ := s.cur.ranges.Get(ino)
	switch {
	case f == nil:
		f = &fileRanges{epoch: s.epoch}
	case f.epoch != s.epoch:
		f = &fileRanges{epoch: s.epoch, held: slices.Clone(f.held), waits: slices.Clone(f.waits)}
	}
	s.spend(rangePasses * f.size())
	return &rangeEdit{fileRanges: f, state: s, ino: ino, freedStart: MaxOffset + 1}
}

func (f *rangeEdit) noteFreed(r *Range) {
	f.freedStart, f.freedEnd = min(f.freedStart, r.Start), max(f.freedEnd, r.End)
}

// grant gives the range r to its owner, in place of the owner's earlier locks in that range. It
// splits and joins locks as POSIX requires.
func (f *rangeEdit) grant(r Range) {
	f.unlock(&r)
	f.removeLocks(func(x *Range) bool {
		if x.owner() != r.owner() || x.Write != r.Write || x.End+1 < r.Start || r.End+1 < x.Start {
			return false
		}
		r.Start, r.End = min(r.Start, x.Start), max(r.End, x.End)
		return true
	})
	f.insert(r)
	if f.state.rangeIndex.waitFiles[r.owner()][f.ino] > 0 {
		f.noteFreed(&Range{End: MaxOffset}) // the waits of the owner may overtake others
	}
	if len(f.waits) > 0 || !f.state.cur.WorksInParts() {
		f.state.scheduleSearches(f.state.reportIndex.waitsOfProcess(r.Session, r.PID))
	}
}

// unlock removes the range from the owner's locks and reports whether the owner had a lock in it.
func (f *rangeEdit) unlock(r *Range) (hadLock bool) {
	rests := make([]Range, 0, 2) // the remaining parts of one lock that is split, or of two locks at the ends
	f.removeLocks(func(x *Range) bool {
		if x.owner() != r.owner() || x.End < r.Start || r.End < x.Start {
			return false
		}
		hadLock = true
		if x.Start < r.Start {
			rests = append(rests, *x)
			rests[len(rests)-1].End = r.Start - 1
		}
		if x.End > r.End {
			rests = append(rests, *x)
			rests[len(rests)-1].Start = r.End + 1
		}
		return true
	})
	for _, x := range rests {
		f.insert(x)
	}
	return hadLock
}

func (f *rangeEdit) insert(r Range) {
	i, _ := slices.BinarySearchFunc(f.held, r, compareRanges)
	f.held = slices.Insert(f.held, i, r)
	f.state.countRangeLock(f.ino, &r, 1)
}

// removeLocks removes the locks that match.
func (f *rangeEdit) removeLocks(matches func(*Range) bool) {
	kept := 0
	for i := range f.held {
		if r := &f.held[i]; matches(r) {
			f.noteFreed(r)
			f.state.countRangeLock(f.ino, r, -1)
			continue
		}
		if kept != i {
			f.held[kept] = f.held[i]
		}
		kept++
	}
	f.held = slices.Delete(f.held, kept, len(f.held))
}

func (f *rangeEdit) removeWait(i int) {
	f.noteEndedWait(&f.waits[i].Range)
	f.waits = slices.Delete(f.waits, i, i+1)
}

func (f *rangeEdit) noteEndedWait(r *Range) {
	f.noteFreed(r)
	f.state.countRangeWait(f.ino, r, -1)
}

// store grants the waits that have become grantable and stores the locks of the file.
func (f *rangeEdit) store() {
	s := f.state
	for i, isDelayed := 0, s.cur.delaysRanges(f.ino); i < len(f.waits) && !isDelayed; i++ {
		if w := &f.waits[i]; w.End < f.freedStart || f.freedEnd < w.Start {
			continue
		}
		if s.spend(len(f.held)); f.canGrant(&f.waits[i].Range, i) {
			i = f.grantWait(i) - 1
		}
	}
	s.changedParts |= partRest
	if f.size() > 0 {
		s.cur.ranges.Set(f.ino, f.fileRanges)
		return
	}
	s.cur.ranges.Delete(f.ino)
	s.removeIfEphemeral(f.ino)
}

// grantWait grants the wait at an index, and returns the index of the first wait that may be
// grantable afterwards. The new lock may replace a stronger one of its owner, and with it the
// owner's earlier waits may overtake others.
func (f *rangeEdit) grantWait(i int) (next int) {
	s, w := f.state, f.waits[i]
	s.spend(rangePasses * f.size())
	if !f.hasOwner(w.owner()) && !slices.ContainsFunc(f.waits[:i], func(x RangeWait) bool { return x.owner() == w.owner() }) {
		next = i
	}
	f.removeWait(i)
	w.Since = s.commandTime
	f.grant(w.Range)
	s.emit(Change{Kind: RangeGranted, Session: w.Session, Ino: f.ino, Owner: w.Owner, ID: w.ID})
	return next
}
