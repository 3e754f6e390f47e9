package byterange

import (
	"iter"
	"slices"
)

// File has the byte-range locks and waits of one file, in each order by which they are looked up.
// The trees are immutable, so a change begins with a copy of this struct. The locks of one owner do
// not overlap, and adjacent ones of one type are joined.
type File struct {
	Locks        *Tree[LocksByStart]
	locksByOwner *Tree[locksByOwner]

	Waits        *Tree[WaitsByPlace] // in the order of the requests
	WaitsByStart *Tree[WaitsByStart]
	waitsByOwner *Tree[waitsByOwner]
	waitsByID    *Tree[waitsByID]

	lastPlace  uint64
	overtakers int // the number of owners that have both locks and waits
}

// NewLock returns the entry of a lock.
func NewLock(r Range) *Entry { return &Entry{Wait: Wait{Range: r}} }

// IsWait reports whether the entry is a wait and not a lock.
func (e *Entry) IsWait() bool { return e.Place != 0 }

// isSameLine reports whether two waits are in one line: they are for the same bytes and the same
// type of lock.
func isSameLine(a, b *Entry) bool {
	return a.Start == b.Start && a.End == b.End && a.Write == b.Write
}

// key returns a key that is before all locks and waits of the owner.
func (o OwnerKey) key() *Entry { return NewLock(Range{Session: o.session, Owner: o.owner}) }

// NewWait returns the entry of a wait behind all others.
func (f *File) NewWait(w Wait) *Entry {
	f.lastPlace++
	return &Entry{Wait: w, Place: f.lastPlace}
}

// Insert adds a lock or a wait.
func (f *File) Insert(e *Entry) {
	f.overtakers -= f.overtakerCount(e.OwnerKey())
	if e.IsWait() {
		f.Waits, f.WaitsByStart = f.Waits.Insert(e), f.WaitsByStart.Insert(e)
		f.waitsByOwner, f.waitsByID = f.waitsByOwner.Insert(e), f.waitsByID.Insert(e)
	} else {
		f.Locks, f.locksByOwner = f.Locks.Insert(e), f.locksByOwner.Insert(e)
	}
	f.overtakers += f.overtakerCount(e.OwnerKey())
}

// Delete removes a lock or a wait.
func (f *File) Delete(e *Entry) {
	f.overtakers -= f.overtakerCount(e.OwnerKey())
	if e.IsWait() {
		f.Waits, f.WaitsByStart = f.Waits.Delete(e), f.WaitsByStart.Delete(e)
		f.waitsByOwner, f.waitsByID = f.waitsByOwner.Delete(e), f.waitsByID.Delete(e)
	} else {
		f.Locks, f.locksByOwner = f.Locks.Delete(e), f.locksByOwner.Delete(e)
	}
	f.overtakers += f.overtakerCount(e.OwnerKey())
}

func (f *File) overtakerCount(o OwnerKey) int {
	if f.Waits != nil && f.HasOwner(o) && f.HasOtherWait(o, nil) {
		return 1
	}
	return 0
}

// Size returns the number of locks and waits.
func (f *File) Size() int { return f.Locks.Len() + f.Waits.Len() }

// All yields the locks by start, and then the waits in their order.
func (f *File) All(yield func(*Entry) bool) {
	if f.Locks.ascend(nil, yield) {
		f.Waits.All(yield)
	}
}

// Sessions yields the session of each lock and wait.
func (f *File) Sessions() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		f.All(func(e *Entry) bool { return yield(e.Session) })
	}
}

// EntriesOfSession returns the locks and waits of a session.
func (f *File) EntriesOfSession(session uint64) (list []*Entry) {
	add := func(e *Entry) bool {
		if e.Session == session {
			list = append(list, e)
		}
		return e.Session == session
	}
	f.locksByOwner.ascend(OwnerKey{session: session}.key(), add)
	f.waitsByOwner.ascend(OwnerKey{session: session}.key(), add)
	return list
}

// HasSession reports whether the session has or awaits a lock on the file.
func (f *File) HasSession(session uint64) bool {
	key := OwnerKey{session: session}.key()
	lock, wait := f.locksByOwner.Next(key), f.waitsByOwner.Next(key)
	return lock != nil && lock.Session == session || wait != nil && wait.Session == session
}

// UsedByOthers reports whether another session has or awaits a lock on the file.
func (f *File) UsedByOthers(session uint64) bool {
	next := OwnerKey{session: session + 1}.key()
	return slices.ContainsFunc([]*Entry{
		f.locksByOwner.Min(), f.locksByOwner.Next(next), f.waitsByOwner.Min(), f.waitsByOwner.Next(next),
	}, func(e *Entry) bool { return e != nil && e.Session != session })
}

// HasOwner reports whether the owner has a lock on the file.
func (f *File) HasOwner(o OwnerKey) bool {
	e := f.locksByOwner.Next(o.key())
	return e != nil && e.OwnerKey() == o
}

// OwnLocks yields the locks of a range's owner that overlap the range, in order.
func (f *File) OwnLocks(r Range) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		from := NewLock(Range{Session: r.Session, Owner: r.Owner, End: r.Start})
		f.locksByOwner.ascend(from, func(e *Entry) bool { return e.OwnerKey() == r.OwnerKey() && e.Start <= r.End && yield(e) })
	}
}

// FindSplitLock returns the lock that unlocking the range splits in two, or nil.
func (f *File) FindSplitLock(r Range) *Entry {
	for e := range f.OwnLocks(r) {
		if e.Start < r.Start && r.End < e.End {
			return e
		}
	}
	return nil
}

// WaitsOf yields the waits of an owner in their order.
func (f *File) WaitsOf(o OwnerKey) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		f.waitsByOwner.ascend(o.key(), func(e *Entry) bool { return e.OwnerKey() == o && yield(e) })
	}
}

// HasOtherWait reports whether an owner has a wait besides an entry, which may be nil.
func (f *File) HasOtherWait(o OwnerKey, besides *Entry) bool {
	for w := range f.WaitsOf(o) {
		if w != besides {
			return true
		}
	}
	return false
}

// FindWait returns a wait, or nil.
func (f *File) FindWait(session, id uint64) *Entry {
	w := f.waitsByID.Next(&Entry{Wait: Wait{Range: Range{Session: session}, ID: id}})
	if w == nil || w.Session != session || w.ID != id {
		return nil
	}
	return w
}

// NextInLine returns the wait behind another one in its line, or nil.
func (f *File) NextInLine(w *Entry) *Entry {
	next := f.WaitsByStart.Next(&Entry{Wait: w.Wait, Place: w.Place + 1})
	if next == nil || !isSameLine(w, next) {
		return nil
	}
	return next
}

// LineHeads yields the first wait of each line that overlaps some bytes.
func (f *File) LineHeads(start, end uint64) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		q := Query{Want: &Range{Start: start, End: end, Write: true}, Before: AnyPlace}
		for {
			var head *Entry
			for head = range f.WaitsByStart.Search(q) {
				break
			}
			if head == nil || !yield(head) {
				return
			}
			q.from = &Entry{Wait: head.Wait, Place: AnyPlace}
		}
	}
}

// FindBlocker returns the first lock that conflicts with a request, or else a conflicting wait
// before a place, or nil. A request may overtake waits if its owner has a lock on the file, since
// they may depend on that very lock. It also returns how many entries of the owner it has passed.
func (f *File) FindBlocker(want *Range, place uint64) (blocker *Entry, passed int) {
	isOwn := func(e *Entry) bool {
		if e.OwnerKey() == want.OwnerKey() {
			passed++
		} else {
			blocker = e
		}
		return blocker == nil
	}
	f.Locks.search(&Query{Want: want, Before: AnyPlace}, isOwn)
	if blocker == nil && f.Waits != nil && !f.HasOwner(want.OwnerKey()) {
		f.WaitsByStart.search(&Query{Want: want, Before: place}, isOwn)
	}
	return blocker, passed
}

// BlocksLine reports whether the blocker of a wait surely blocks all waits behind it in its line.
func (f *File) BlocksLine(blocker *Entry) bool {
	return !f.HasOtherWait(blocker.OwnerKey(), blocker) && (!blocker.IsWait() || f.overtakers == 0)
}
