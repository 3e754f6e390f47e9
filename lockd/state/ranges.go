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

// RangeFiles returns the inode numbers of the files with byte-range locks or waits.
func (v *View) RangeFiles() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		v.ranges.Scan(func(ino uint64, _ *fileRanges) bool { return yield(ino) })
	}
}

func (f *fileRanges) findConflict(want *Range) int {
	return slices.IndexFunc(f.held, func(r Range) bool { return r.conflicts(want) })
}

// hasOwner reports whether the owner has a lock on the file.
func (f *fileRanges) hasOwner(o rangeOwner) bool {
	return slices.ContainsFunc(f.held, func(r Range) bool { return r.owner() == o })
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

// lockRange grants the range r to its owner, in place of the owner's earlier locks in that range. It splits and joins locks as POSIX
// requires.
func (f *fileRanges) lockRange(r Range) {
	f.unlockRange(&r)
	f.held = slices.DeleteFunc(f.held, func(x Range) bool {
		if x.owner() != r.owner() || x.Write != r.Write || x.End+1 < r.Start || r.End+1 < x.Start {
			return false
		}
		r.Start, r.End = min(r.Start, x.Start), max(r.End, x.End)
		return true
	})
	f.insert(r)
}

// unlockRange removes the range from the owner's locks and reports whether the owner had a lock in it.
func (f *fileRanges) unlockRange(r *Range) bool {
	var rests [2]Range // the remaining parts of one lock that is split, or of two locks at the ends
	n, cut := 0, false
	f.held = slices.DeleteFunc(f.held, func(x Range) bool {
		if x.owner() != r.owner() || x.End < r.Start || r.End < x.Start {
			return false
		}
		cut = true
		if x.Start < r.Start {
			rests[n] = x
			rests[n].End = r.Start - 1
			n++
		}
		if x.End > r.End {
			rests[n] = x
			rests[n].Start = r.End + 1
			n++
		}
		return true
	})
	for _, x := range rests[:n] {
		f.insert(x)
	}
	return cut
}

// splitsLock reports whether unlocking the range splits a lock in two.
func (f *fileRanges) splitsLock(r *Range) bool {
	return slices.ContainsFunc(f.held, func(x Range) bool { return x.owner() == r.owner() && x.Start < r.Start && r.End < x.End })
}

func (f *fileRanges) insert(r Range) {
	i, _ := slices.BinarySearchFunc(f.held, r, compareRanges)
	f.held = slices.Insert(f.held, i, r)
}

func compareRanges(a, b Range) int {
	return cmp.Or(cmp.Compare(a.Start, b.Start), cmp.Compare(a.Session, b.Session), cmp.Compare(a.Owner, b.Owner))
}

// writableRanges returns the byte-range locks of a file for writing. The caller must pass them to storeRanges afterwards.
func (s *State) writableRanges(ino uint64) *fileRanges {
	f, _ := s.cur.ranges.Get(ino)
	switch {
	case f == nil:
		return &fileRanges{epoch: s.epoch}
	case f.epoch == s.epoch:
		return f
	}
	return &fileRanges{epoch: s.epoch, held: slices.Clone(f.held), waits: slices.Clone(f.waits)}
}

// storeRanges grants the waits that have become grantable and stores the locks of the file.
func (s *State) storeRanges(ino uint64, f *fileRanges) {
	for i := 0; i < len(f.waits); {
		w := f.waits[i]
		if !f.canGrant(&w.Range, i) {
			i++
			continue
		}
		// The new lock may replace a stronger one of its owner, and with it the owner's earlier waits may overtake others. So the loop
		// starts again.
		affects := f.hasOwner(w.owner()) || slices.ContainsFunc(f.waits[:i], func(x RangeWait) bool { return x.owner() == w.owner() })
		f.waits = slices.Delete(f.waits, i, i+1)
		s.addRangeWaitCount(w.Session, -1)
		before := len(f.held)
		w.Since = s.commandTime
		f.lockRange(w.Range)
		s.addRangeCount(w.Session, len(f.held)-before)
		s.emit(Change{Kind: RangeGranted, Session: w.Session, Ino: ino, Owner: w.Owner, ID: w.ID})
		s.scheduleSearches(s.reportIndex.waitsOfProcess(w.Session, w.PID))
		if affects {
			i = 0
		}
	}
	s.changedParts |= partRest
	if len(f.held) > 0 || len(f.waits) > 0 {
		s.cur.ranges.Set(ino, f)
		return
	}
	s.cur.ranges.Delete(ino)
	s.removeIfEphemeral(ino)
}

func (s *State) addRangeCount(id uint64, by int) {
	if x := s.writableSession(id); x != nil && by != 0 {
		x.Ranges += uint64(by)
	}
}

func (s *State) addRangeWaitCount(id uint64, by int) {
	s.cur.rangeWaits += uint64(by)
	s.addRangeCount(id, by)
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
	case s.writableSession(done.Session).Ranges+2 > s.cur.limits.Ranges: // a new lock may split another one
		done.Code = TooMany
		return
	}
	f := s.writableRanges(op.Ino)
	if len(f.held)+len(f.waits)+2 > maxFileRanges {
		done.Code = TooMany
		return
	}
	ahead := 0 // F_SETLK ignores waits (POSIX)
	if op.Wait {
		ahead = len(f.waits)
	}
	switch {
	case f.canGrant(&r, ahead):
		before := len(f.held)
		f.lockRange(r)
		s.addRangeCount(r.Session, len(f.held)-before)
		s.scheduleSearches(s.reportIndex.waitsOfProcess(r.Session, r.PID))
	case !op.Wait:
		done.Code = Busy
		return
	case slices.ContainsFunc(f.waits, func(w RangeWait) bool { return w.Session == r.Session && w.ID == op.Id }):
		done.Code = Exists
		return
	case !op.Ofd && s.closesRangeCycle(f, &r):
		done.Code = Deadlock
		return
	default:
		done.Code = Waiting
		f.waits = append(f.waits, RangeWait{Range: r, ID: op.Id})
		s.addRangeWaitCount(r.Session, 1)
		s.scheduleSearches(s.reportIndex.waitsOfProcess(r.Session, r.PID)) // its report may have arrived before the wait
	}
	s.storeRanges(op.Ino, f)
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
	f, ok := s.cur.ranges.Get(op.Ino)
	if !ok {
		return
	}
	full := len(f.held)+len(f.waits) >= maxFileRanges || s.writableSession(done.Session).Ranges >= s.cur.limits.Ranges
	if full && f.splitsLock(&r) { // as in fcntl(2): unlocking may need one more lock
		done.Code = TooMany
		return
	}
	f = s.writableRanges(op.Ino)
	held := len(f.held)
	if f.unlockRange(&r) {
		s.addRangeCount(r.Session, len(f.held)-held)
		s.emit(Change{Kind: RangeReleased, Session: r.Session, Ino: op.Ino, Owner: op.Owner})
	}
	for i := range f.waits {
		if w := &f.waits[i]; w.owner() == r.owner() {
			s.scheduleSearches(s.reportIndex.waitsOfProcess(w.Session, w.PID)) // an owner without a lock on the file may not overtake
		}
	}
	s.storeRanges(op.Ino, f)
}

func (s *State) cancelRangeWait(op *statepb.RangeCancel, done *Change) {
	done.ID = op.Id
	ino := op.Ino
	mine := func(w RangeWait) bool { return w.Session == done.Session && w.ID == op.Id }
	if ino == 0 {
		s.cur.ranges.Scan(func(at uint64, f *fileRanges) bool {
			if slices.ContainsFunc(f.waits, mine) {
				ino = at
			}
			return ino == 0
		})
	}
	if f, _ := s.cur.ranges.Get(ino); f == nil || !slices.ContainsFunc(f.waits, mine) {
		done.Code = NotFound
		return
	}
	done.Ino = ino
	f := s.writableRanges(ino)
	f.waits = slices.DeleteFunc(f.waits, mine)
	s.addRangeWaitCount(done.Session, -1)
	s.storeRanges(ino, f)
}

// dropSessionRanges ends all byte-range locks and waits of a session that ended.
func (s *State) dropSessionRanges(session uint64) {
	var inos []uint64
	s.cur.ranges.Scan(func(ino uint64, f *fileRanges) bool {
		if f.hasSession(session) {
			inos = append(inos, ino)
		}
		return true
	})
	for _, ino := range inos {
		s.dropFileRanges(ino, session)
	}
}

// dropFileRanges ends the byte-range locks and waits of a session on one file.
func (s *State) dropFileRanges(ino, session uint64) {
	f := s.writableRanges(ino)
	held, waits := len(f.held), len(f.waits)
	f.held = slices.DeleteFunc(f.held, func(r Range) bool { return r.Session == session })
	f.waits = slices.DeleteFunc(f.waits, func(w RangeWait) bool { return w.Session == session })
	s.addRangeCount(session, len(f.held)-held)
	s.addRangeWaitCount(session, len(f.waits)-waits)
	s.storeRanges(ino, f)
}

// dropNodeRanges ends the byte-range locks and waits of a file that was removed.
func (s *State) dropNodeRanges(ino uint64) {
	f, ok := s.cur.ranges.Delete(ino)
	if !ok {
		return
	}
	s.changedParts |= partRest
	for i := range f.held {
		s.addRangeCount(f.held[i].Session, -1)
	}
	for i := range f.waits {
		s.addRangeWaitCount(f.waits[i].Session, -1)
	}
}
