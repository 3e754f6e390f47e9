package byterange

import (
	"iter"
	"slices"
)

// File holds the byte-range locks and waiting requests of one file, indexed in every order that
// lookups need. The trees are immutable, so a copy of the struct can be modified without affecting
// the original. One owner's locks never overlap, and adjacent ones of the same type are merged.
type File struct {
	Locks        *Tree[LocksByStart]
	locksByOwner *Tree[locksByOwner]

	Waits        *Tree[WaitsByPlace] // in arrival order
	WaitsByStart *Tree[WaitsByStart]
	waitsByOwner *Tree[waitsByOwner]
	waitsByID    *Tree[waitsByID]

	lastPlace  uint64
	overtakers int // the number of owners that have both locks and waits
}

// NewLock returns an Entry for a granted lock on r.
func NewLock(r Range) *Entry { return &Entry{Wait: Wait{Range: r}} }

// IsWait reports whether the entry is a waiting request rather than a granted lock.
func (e *Entry) IsWait() bool { return e.Place != 0 }

// isSameLine reports whether two waiting requests are for exactly the same bytes and the same lock
// type. Such requests form a queue, which this package calls a line.
func isSameLine(a, b *Entry) bool {
	return a.Start == b.Start && a.End == b.End && a.Write == b.Write
}

// key returns a search key that sorts before all of the owner's locks and waiting requests.
func (o OwnerKey) key() *Entry { return NewLock(Range{Session: o.session, Owner: o.owner}) }

// NewWait returns a new Entry for w, and assigns it the last position in the queue. The caller must
// then add the Entry to the file with Insert.
func (f *File) NewWait(w Wait) *Entry {
	f.lastPlace++
	return &Entry{Wait: w, Place: f.lastPlace}
}

// Insert adds a lock or a waiting request.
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

// Delete removes a lock or a waiting request.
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

// Size returns the number of locks and waiting requests.
func (f *File) Size() int { return f.Locks.Len() + f.Waits.Len() }

// All yields the locks ordered by start offset, and then the waiting requests in arrival order.
func (f *File) All(yield func(*Entry) bool) {
	if f.Locks.ascend(nil, yield) {
		f.Waits.All(yield)
	}
}

// Sessions yields the session of each lock and each waiting request.
func (f *File) Sessions() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		f.All(func(e *Entry) bool { return yield(e.Session) })
	}
}

// EntriesOfSession returns the locks and waiting requests of a session.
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

// HasSession reports whether the session holds or is waiting for a lock on the file.
func (f *File) HasSession(session uint64) bool {
	key := OwnerKey{session: session}.key()
	lock, wait := f.locksByOwner.Next(key), f.waitsByOwner.Next(key)
	hasLock := lock != nil && lock.Session == session
	hasWait := wait != nil && wait.Session == session
	return hasLock || hasWait
}

// UsedByOthers reports whether any other session holds or is waiting for a lock on the file.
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

// OwnLocks yields the locks of r's owner that overlap r, ordered by offset.
func (f *File) OwnLocks(r Range) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		from := NewLock(Range{Session: r.Session, Owner: r.Owner, End: r.Start})
		f.locksByOwner.ascend(from, func(e *Entry) bool { return e.OwnerKey() == r.OwnerKey() && e.Start <= r.End && yield(e) })
	}
}

// FindSplitLock returns the lock that unlocking r would split in two, or nil.
func (f *File) FindSplitLock(r Range) *Entry {
	for e := range f.OwnLocks(r) {
		if e.Start < r.Start && r.End < e.End {
			return e
		}
	}
	return nil
}

// WaitsOf yields an owner's waiting requests in arrival order.
func (f *File) WaitsOf(o OwnerKey) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		f.waitsByOwner.ascend(o.key(), func(e *Entry) bool { return e.OwnerKey() == o && yield(e) })
	}
}

// HasOtherWait reports whether an owner has any waiting request apart from the given entry, which
// may be nil.
func (f *File) HasOtherWait(o OwnerKey, besides *Entry) bool {
	for w := range f.WaitsOf(o) {
		if w != besides {
			return true
		}
	}
	return false
}

// FindWait returns the session's waiting request with the given ID, or nil.
func (f *File) FindWait(session, id uint64) *Entry {
	w := f.waitsByID.Next(&Entry{Wait: Wait{Range: Range{Session: session}, ID: id}})
	if w == nil || w.Session != session || w.ID != id {
		return nil
	}
	return w
}

// NextInLine returns the next waiting request after w for exactly the same bytes and lock type, or
// nil.
func (f *File) NextInLine(w *Entry) *Entry {
	next := f.WaitsByStart.Next(&Entry{Wait: w.Wait, Place: w.Place + 1})
	if next == nil || !isSameLine(w, next) {
		return nil
	}
	return next
}

// LineHeads yields the first waiting request for each distinct range and lock type that overlaps
// [start, end]. The requests for exactly the same bytes and lock type are called a line.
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

// FindBlocker returns a lock or wait of another owner that blocks the requested range, or nil.
//
// Locks are checked first. A wait counts only if its queue position is less than `place`. If the
// requester already holds a lock on the file, no waits count, because they may be waiting for that
// lock.
//
// For step accounting, FindBlocker also returns how many of the requester's own entries it skipped.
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

// BlocksLine reports whether the blocker of one waiting request is certain to block its whole line.
// A line is a group of requests for the same bytes and lock type. If the result is true, the caller
// can skip the rest of the line.
func (f *File) BlocksLine(blocker *Entry) bool {
	return !f.HasOtherWait(blocker.OwnerKey(), blocker) && (!blocker.IsWait() || f.overtakers == 0)
}
