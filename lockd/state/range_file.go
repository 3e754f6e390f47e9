package state

import (
	"iter"
	"slices"
)

// fileRanges has the byte-range locks and waits of one file, in each order by which they are looked
// up. The trees are immutable, so a change begins with a copy of this struct. The locks of one
// owner do not overlap, and adjacent ones of one type are joined.
type fileRanges struct {
	locks        *rangeTree[locksByStart]
	locksByOwner *rangeTree[locksByOwner]

	waits        *rangeTree[waitsByPlace] // in the order of the requests
	waitsByStart *rangeTree[waitsByStart]
	waitsByOwner *rangeTree[waitsByOwner]
	waitsByID    *rangeTree[waitsByID]

	lastPlace  uint64
	overtakers int // the number of owners that have both locks and waits
}

func lockEntry(r Range) *rangeEntry { return &rangeEntry{RangeWait: RangeWait{Range: r}} }

func (e *rangeEntry) isWait() bool { return e.place != 0 }

// isSameLine reports whether two waits are in one line: they are for the same bytes and the same
// type of lock.
func isSameLine(a, b *rangeEntry) bool {
	return a.Start == b.Start && a.End == b.End && a.Write == b.Write
}

// key returns a key that is before all locks and waits of the owner.
func (o rangeOwner) key() *rangeEntry { return lockEntry(Range{Session: o.session, Owner: o.owner}) }

// newWait returns the entry of a wait behind all others.
func (f *fileRanges) newWait(w RangeWait) *rangeEntry {
	f.lastPlace++
	return &rangeEntry{RangeWait: w, place: f.lastPlace}
}

// insert adds a lock or a wait.
func (f *fileRanges) insert(e *rangeEntry) {
	f.overtakers -= f.overtakerCount(e.owner())
	if e.isWait() {
		f.waits, f.waitsByStart = f.waits.Insert(e), f.waitsByStart.Insert(e)
		f.waitsByOwner, f.waitsByID = f.waitsByOwner.Insert(e), f.waitsByID.Insert(e)
	} else {
		f.locks, f.locksByOwner = f.locks.Insert(e), f.locksByOwner.Insert(e)
	}
	f.overtakers += f.overtakerCount(e.owner())
}

// delete removes a lock or a wait.
func (f *fileRanges) delete(e *rangeEntry) {
	f.overtakers -= f.overtakerCount(e.owner())
	if e.isWait() {
		f.waits, f.waitsByStart = f.waits.Delete(e), f.waitsByStart.Delete(e)
		f.waitsByOwner, f.waitsByID = f.waitsByOwner.Delete(e), f.waitsByID.Delete(e)
	} else {
		f.locks, f.locksByOwner = f.locks.Delete(e), f.locksByOwner.Delete(e)
	}
	f.overtakers += f.overtakerCount(e.owner())
}

func (f *fileRanges) overtakerCount(o rangeOwner) int {
	if f.waits != nil && f.hasOwner(o) && f.hasOtherWait(o, nil) {
		return 1
	}
	return 0
}

// size returns the number of locks and waits.
func (f *fileRanges) size() int { return f.locks.Len() + f.waits.Len() }

// all yields the locks by start, and then the waits in their order.
func (f *fileRanges) all(yield func(*rangeEntry) bool) {
	if f.locks.ascend(nil, yield) {
		f.waits.All(yield)
	}
}

// sessions yields the session of each lock and wait.
func (f *fileRanges) sessions() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		f.all(func(e *rangeEntry) bool { return yield(e.Session) })
	}
}

// entriesOfSession returns the locks and waits of a session.
func (f *fileRanges) entriesOfSession(session uint64) (list []*rangeEntry) {
	add := func(e *rangeEntry) bool {
		if e.Session == session {
			list = append(list, e)
		}
		return e.Session == session
	}
	f.locksByOwner.ascend(rangeOwner{session: session}.key(), add)
	f.waitsByOwner.ascend(rangeOwner{session: session}.key(), add)
	return list
}

// hasSession reports whether the session has or awaits a lock on the file.
func (f *fileRanges) hasSession(session uint64) bool {
	key := rangeOwner{session: session}.key()
	lock, wait := f.locksByOwner.Next(key), f.waitsByOwner.Next(key)
	return lock != nil && lock.Session == session || wait != nil && wait.Session == session
}

// usedByOthers reports whether another session has or awaits a lock on the file.
func (f *fileRanges) usedByOthers(session uint64) bool {
	next := rangeOwner{session: session + 1}.key()
	return slices.ContainsFunc([]*rangeEntry{
		f.locksByOwner.Min(), f.locksByOwner.Next(next), f.waitsByOwner.Min(), f.waitsByOwner.Next(next),
	}, func(e *rangeEntry) bool { return e != nil && e.Session != session })
}

// hasOwner reports whether the owner has a lock on the file.
func (f *fileRanges) hasOwner(o rangeOwner) bool {
	e := f.locksByOwner.Next(o.key())
	return e != nil && e.owner() == o
}

// ownLocks yields the locks of a range's owner that overlap the range, in order.
func (f *fileRanges) ownLocks(r Range) iter.Seq[*rangeEntry] {
	return func(yield func(*rangeEntry) bool) {
		from := lockEntry(Range{Session: r.Session, Owner: r.Owner, End: r.Start})
		f.locksByOwner.ascend(from, func(e *rangeEntry) bool { return e.owner() == r.owner() && e.Start <= r.End && yield(e) })
	}
}

// findSplitLock returns the lock that unlocking the range splits in two, or nil.
func (f *fileRanges) findSplitLock(r Range) *rangeEntry {
	for e := range f.ownLocks(r) {
		if e.Start < r.Start && r.End < e.End {
			return e
		}
	}
	return nil
}

// waitsOf yields the waits of an owner in their order.
func (f *fileRanges) waitsOf(o rangeOwner) iter.Seq[*rangeEntry] {
	return func(yield func(*rangeEntry) bool) {
		f.waitsByOwner.ascend(o.key(), func(e *rangeEntry) bool { return e.owner() == o && yield(e) })
	}
}

// hasOtherWait reports whether an owner has a wait besides an entry, which may be nil.
func (f *fileRanges) hasOtherWait(o rangeOwner, besides *rangeEntry) bool {
	for w := range f.waitsOf(o) {
		if w != besides {
			return true
		}
	}
	return false
}

// findWait returns a wait, or nil.
func (f *fileRanges) findWait(session, id uint64) *rangeEntry {
	w := f.waitsByID.Next(&rangeEntry{RangeWait: RangeWait{Range: Range{Session: session}, ID: id}})
	if w == nil || w.Session != session || w.ID != id {
		return nil
	}
	return w
}

// nextInLine returns the wait behind another one in its line, or nil.
func (f *fileRanges) nextInLine(w *rangeEntry) *rangeEntry {
	next := f.waitsByStart.Next(&rangeEntry{RangeWait: w.RangeWait, place: w.place + 1})
	if next == nil || !isSameLine(w, next) {
		return nil
	}
	return next
}

// lineHeads yields the first wait of each line that overlaps some bytes.
func (f *fileRanges) lineHeads(start, end uint64) iter.Seq[*rangeEntry] {
	return func(yield func(*rangeEntry) bool) {
		q := rangeQuery{want: &Range{Start: start, End: end, Write: true}, before: anyPlace}
		for {
			var head *rangeEntry
			for head = range f.waitsByStart.Search(q) {
				break
			}
			if head == nil || !yield(head) {
				return
			}
			q.from = &rangeEntry{RangeWait: head.RangeWait, place: anyPlace}
		}
	}
}

// findBlocker returns the first lock that conflicts with a request, or else a conflicting wait
// before a place, or nil. A request may overtake waits if its owner has a lock on the file, since
// they may depend on that very lock. It also returns how many entries of the owner it has passed.
func (f *fileRanges) findBlocker(want *Range, place uint64) (blocker *rangeEntry, passed int) {
	isOwn := func(e *rangeEntry) bool {
		if e.owner() == want.owner() {
			passed++
		} else {
			blocker = e
		}
		return blocker == nil
	}
	f.locks.search(&rangeQuery{want: want, before: anyPlace}, isOwn)
	if blocker == nil && f.waits != nil && !f.hasOwner(want.owner()) {
		f.waitsByStart.search(&rangeQuery{want: want, before: place}, isOwn)
	}
	return blocker, passed
}

// blocksLine reports whether the blocker of a wait surely blocks all waits behind it in its line.
func (f *fileRanges) blocksLine(blocker *rangeEntry) bool {
	return !f.hasOtherWait(blocker.owner(), blocker) && (!blocker.isWait() || f.overtakers == 0)
}
