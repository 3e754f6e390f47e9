package state

import (
	"cmp"
	"iter"
	"slices"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// MaxOffset is the largest offset in a byte range. It means the end of the file, even if the file grows.
const MaxOffset = 1<<63 - 1

// maxFileRanges is the largest number of byte-range locks and waits of one file, of all owners. Each of them makes every change of
// the others more expensive, on all hosts.
const maxFileRanges = 4096

// Range is a byte-range lock or a request for one. Its owner is a session together with a number, by which the session's host
// identifies a process (POSIX) or an open file description (OFD).
type Range struct {
	Session uint64
	Owner   uint64
	Start   uint64
	End     uint64 // inclusive
	PID     uint32 // on the session's host
	UID     uint32
	Write   bool
	OFD     bool   // the owner is an open file description
	Comm    string // of the process
	Since   int64  // of the last grant or, for a wait, of the request: ns since 1970, by the clock of the host whose command caused it
}

func (r *Range) owner() rangeOwner { return rangeOwner{r.Session, r.Owner} }

// conflicts reports whether the two ranges cannot both be locked.
func (r *Range) conflicts(x *Range) bool {
	return (r.Write || x.Write) && r.Start <= x.End && x.Start <= r.End && r.owner() != x.owner()
}

type rangeOwner struct{ session, owner uint64 }

// RangeWait is a wait for a byte-range lock.
type RangeWait struct {
	Range
	ID uint64
}

// fileRanges has the byte-range locks and waits of one file.
type fileRanges struct {
	epoch uint64      // it may be written to in this epoch, before a view shares it
	held  []Range     // ordered by start, session and owner; ranges of one owner do not overlap, and adjacent ones of one type are joined
	waits []RangeWait // in the order of the requests
}

// RangeConflict returns the first lock that conflicts with a range, as F_GETLK does.
func (v *View) RangeConflict(ino uint64, want Range) (Range, bool) {
	f, _ := v.ranges.Get(ino)
	if f == nil {
		return Range{}, false
	}
	i := f.findConflict(&want)
	if i < 0 {
		return Range{}, false
	}
	return f.held[i], true
}

// Ranges returns the byte-range locks of a file, ordered by start.
func (v *View) Ranges(ino uint64) iter.Seq[Range] {
	return func(yield func(Range) bool) {
		if f, _ := v.ranges.Get(ino); f != nil {
			slices.Values(f.held)(yield)
		}
	}
}

// RangeWaits returns the waits for byte-range locks of a file, in the order of the requests.
func (v *View) RangeWaits(ino uint64) iter.Seq[RangeWait] {
	return func(yield func(RangeWait) bool) {
		if f, _ := v.ranges.Get(ino); f != nil {
			slices.Values(f.waits)(yield)
		}
	}
}

// HasRange reports whether a file has exactly this lock.
func (v *View) HasRange(ino uint64, r Range) bool {
	f, _ := v.ranges.Get(ino)
	if f == nil {
		return false
	}
	i, ok := slices.BinarySearchFunc(f.held, r, compareRanges)
	return ok && f.held[i] == r
}

// HasRangeWait reports whether a file has a wait of a session.
func (v *View) HasRangeWait(ino uint64, w *RangeWait) bool {
	f, _ := v.ranges.Get(ino)
	return f != nil && f.findWait(w.Session, w.ID) >= 0
}

// RangeFiles returns the inode numbers of the files with byte-range locks or waits.
func (v *View) RangeFiles() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		v.ranges.Scan(func(ino uint64, _ *fileRanges) bool { return yield(ino) })
	}
}

// size returns the number of locks and waits.
func (f *fileRanges) size() int { return len(f.held) + len(f.waits) }

// findConflict returns the index of the first lock that conflicts with a range, or -1.
func (f *fileRanges) findConflict(want *Range) int {
	for i := 0; i < len(f.held) && f.held[i].Start <= want.End; i++ {
		if f.held[i].conflicts(want) {
			return i
		}
	}
	return -1
}

// hasOwner reports whether the owner has a lock on the file.
func (f *fileRanges) hasOwner(o rangeOwner) bool {
	for i := range f.held {
		if f.held[i].owner() == o {
			return true
		}
	}
	return false
}

// findWait returns the index of a wait, or -1.
func (f *fileRanges) findWait(session, id uint64) int {
	for i := range f.waits {
		if w := &f.waits[i]; w.ID == id && w.Session == session {
			return i
		}
	}
	return -1
}

// sessions yields the session of each lock and wait.
func (f *fileRanges) sessions() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for i := range f.held {
			if !yield(f.held[i].Session) {
				return
			}
		}
		for i := range f.waits {
			if !yield(f.waits[i].Session) {
				return
			}
		}
	}
}

// hasSession reports whether the session has or awaits a lock on the file.
func (f *fileRanges) hasSession(session uint64) bool {
	for s := range f.sessions() {
		if s == session {
			return true
		}
	}
	return false
}

// usedByOthers reports whether another session has or awaits a lock on the file.
func (f *fileRanges) usedByOthers(session uint64) bool {
	for s := range f.sessions() {
		if s != session {
			return true
		}
	}
	return false
}

// canGrant reports whether a request behind the first n waits can be granted. It may not overtake a conflicting wait, unless its
// owner already has a lock on the file: then the earlier wait may depend on that very lock.
func (f *fileRanges) canGrant(want *Range, n int) bool {
	if f.findConflict(want) >= 0 {
		return false
	}
	if f.hasOwner(want.owner()) {
		return true
	}
	return !slices.ContainsFunc(f.waits[:n], func(w RangeWait) bool { return w.conflicts(want) })
}

// findSplitLock returns the index of the lock that unlocking the range splits in two, or -1.
func (f *fileRanges) findSplitLock(r *Range) int {
	return slices.IndexFunc(f.held, func(x Range) bool { return x.owner() == r.owner() && x.Start < r.Start && r.End < x.End })
}

func compareRanges(a, b Range) int {
	return cmp.Or(cmp.Compare(a.Start, b.Start), cmp.Compare(a.Session, b.Session), cmp.Compare(a.Owner, b.Owner))
}

func (s *State) lockRange(op *statepb.RangeLock, done *Change) {
	done.Ino, done.ID, done.Owner = op.Ino, op.Id, op.Owner
	r := Range{
		Session: done.Session, Owner: op.Owner, Start: op.Start, End: op.End, PID: op.Pid, Write: op.Write,
		OFD: op.Ofd, UID: op.Uid, Comm: string(op.Comm), Since: s.commandTime,
	}
	switch {
	case op.Start > op.End || op.End > MaxOffset || op.Wait && op.Id == 0 || len(op.Comm) > maxComm:
		done.Code = Invalid
		return
	case s.writableNode(op.Ino, done.Session) == nil:
		done.Code = NotFound
		return
	}
	f := s.editRanges(op.Ino)
	if !s.hasRoomForRanges(done.Session, op.Uid, f.size(), 2, op.UserLimit) { // a new lock may split another one
		done.Code = TooMany
		return
	}
	ahead := 0 // F_SETLK ignores waits (POSIX)
	if op.Wait {
		ahead = len(f.waits)
	}
	switch {
	case !s.cur.delaysRanges(op.Ino) && f.canGrant(&r, ahead):
		f.grant(r)
	case !op.Wait:
		done.Code = Busy
		return
	case f.findWait(r.Session, op.Id) >= 0:
		done.Code = Exists
		return
	case !op.Ofd && s.closesRangeCycle(op.Ino, &r):
		done.Code = Deadlock
		return
	default:
		done.Code = Waiting
		f.waits = append(f.waits, RangeWait{Range: r, ID: op.Id})
		s.countRangeWait(op.Ino, &r, 1)
		s.scheduleRangeSearch(op.Ino, &f.waits[len(f.waits)-1]) // its report may have arrived before the wait
	}
	f.store()
}

func (s *State) unlockRange(op *statepb.RangeUnlock, done *Change) {
	done.Ino, done.Owner = op.Ino, op.Owner
	r := Range{Session: done.Session, Owner: op.Owner, Start: op.Start, End: op.End}
	if op.All {
		r.Start, r.End = 0, MaxOffset
	}
	if r.Start > r.End || r.End > MaxOffset {
		done.Code = Invalid
		return
	}
	if _, ok := s.cur.ranges.Get(op.Ino); !ok {
		return
	}
	f := s.editRanges(op.Ino)
	// As in fcntl(2), unlocking may need one more lock.
	if i := f.findSplitLock(&r); i >= 0 && !s.hasRoomForRanges(done.Session, f.held[i].UID, f.size(), 1, op.UserLimit) {
		done.Code = TooMany
		return
	}
	if f.unlock(&r) {
		s.emit(Change{Kind: RangeReleased, Session: r.Session, Ino: op.Ino, Owner: op.Owner})
	}
	for i := range f.waits {
		if w := &f.waits[i]; w.owner() == r.owner() {
			s.scheduleRangeSearch(op.Ino, w) // an owner without a lock on the file may not overtake
		}
	}
	f.store()
}

func (s *State) cancelRangeWait(op *statepb.RangeCancel, done *Change) {
	done.ID = op.Id
	inos := []uint64{op.Ino}
	if op.Ino == 0 {
		inos = s.cur.ranges.Keys()
		s.spend(stepLookup * len(inos))
	}
	for _, ino := range inos {
		if old, _ := s.cur.ranges.Get(ino); old != nil && old.findWait(done.Session, op.Id) >= 0 {
			done.Ino = ino
			f := s.editRanges(ino)
			f.removeWait(f.findWait(done.Session, op.Id))
			f.store()
			return
		}
	}
	done.Code = NotFound
}

// dropFileRanges ends the byte-range locks and waits of a session on one file, if it has any.
func (s *State) dropFileRanges(ino, session uint64) {
	if old, _ := s.cur.ranges.Get(ino); old == nil || !old.hasSession(session) {
		return
	}
	f := s.editRanges(ino)
	f.removeLocks(func(r *Range) bool { return r.Session == session })
	f.waits = slices.DeleteFunc(f.waits, func(w RangeWait) bool {
		if w.Session == session {
			f.noteEndedWait(&w.Range)
		}
		return w.Session == session
	})
	f.store()
}

// dropNodeRanges ends the byte-range locks and waits of a file that was removed.
func (s *State) dropNodeRanges(ino uint64) {
	f, ok := s.cur.ranges.Delete(ino)
	if !ok {
		return
	}
	s.changedParts |= partRest
	for i := range f.held {
		s.countRangeLock(ino, &f.held[i], -1)
	}
	for i := range f.waits {
		s.countRangeWait(ino, &f.waits[i].Range, -1)
	}
}
