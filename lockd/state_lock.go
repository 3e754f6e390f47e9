// This file works out who blocks whom from the replicated state, for listings and the status page.

package lockd

import (
	"cmp"
	"iter"
	"sync"

	"github.com/lockfs/lockfs/lockd/internal/holderquery"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// A StateLock is a lock or waiting request as recorded in the replicated state: in a host's report,
// an orphan lock's record, or a file's byte ranges.
type StateLock struct {
	Party   notice.ProcessIdentity // the process that holds, requested or orphaned it
	Session uint64                 // state.OrphanHolder for an orphan lock
	Ino     uint64
	Mode    queue.Mode // held or requested
	Since   int64      // Unix time in nanoseconds
	IsWait  bool
	Range   *ByteRange            // nil: a lock on the whole resource
	Orphan  *state.PersistentLock // nil: not an orphan lock
	Report  *state.Report         // nil for an orphan lock or a held range, and for an unreported wait

	rangeWait *state.RangeWait // set for a waiting byte-range request
}

// ReportedLock returns the lock or request that a report describes.
func ReportedLock(v *state.View, r *state.Report) StateLock {
	party := notice.ProcessIdentity{Host: v.HostOf(r.Session), PID: cmp.Or(r.Tgid, r.PID), Unseen: pseudoPIDOfReport(r), Comm: r.Comm}
	l := StateLock{Party: party, Session: r.Session, Ino: r.Ino, Mode: r.Mode, Since: r.Since, IsWait: r.IsWait(), Report: r}
	if w, ok := findRangeWait(v, r); ok {
		l.Mode, l.Range = rangeMode(w.Range), &ByteRange{Start: w.Start, End: w.End}
		l.rangeWait = &w
	}
	return l
}

// AllReportedLocks yields the locks and requests that hosts have reported, ordered by resource. It
// omits requests for byte ranges, and locks that are known to be released.
func AllReportedLocks(v *state.View) iter.Seq[StateLock] {
	return func(yield func(StateLock) bool) {
		for r := range v.AllReports() {
			isCurrent := r.Kind != state.ReportRange && !holderquery.IsReleased(v, r)
			if isCurrent && !yield(ReportedLock(v, r)) {
				return
			}
		}
	}
}

// AllRangeLocks yields the byte-range locks of each file, followed by its requests in queue order.
func AllRangeLocks(v *state.View) iter.Seq[StateLock] {
	return func(yield func(StateLock) bool) {
		for ino := range v.RangeFiles() {
			for r := range v.Ranges(ino) {
				if !yield(rangeLock(v, ino, r)) {
					return
				}
			}
			reports := sync.OnceValue(func() map[rangeWaitKey]*state.Report { return rangeReports(v, ino) })
			for w := range v.RangeWaits(ino) {
				l := rangeLock(v, ino, w.Range)
				l.IsWait = true
				l.Report = reports()[rangeWaitKey{w.Session, w.ID}]
				l.rangeWait = &w
				if !yield(l) {
					return
				}
			}
		}
	}
}

func rangeLock(v *state.View, ino uint64, r state.Range) StateLock {
	party := notice.ProcessIdentity{Host: v.HostOf(r.Session), PID: r.PID, Unseen: pseudoPIDOfRange(r), Comm: r.Comm}
	return StateLock{Party: party, Session: r.Session, Ino: ino, Mode: rangeMode(r), Since: r.Since, Range: &ByteRange{Start: r.Start, End: r.End}}
}

// Blockers is like BlockersOf, but also works for a byte-range request without a report. l must be
// a request.
func (l StateLock) Blockers(v *state.View) iter.Seq[StateLock] {
	if l.rangeWait != nil {
		return conflictingRanges(v, l.Ino, *l.rangeWait)
	}
	return BlockersOf(v, l.Report)
}

// OrphanLock converts the record of an orphan lock to a StateLock.
func OrphanLock(p *state.PersistentLock) StateLock {
	party := notice.ProcessIdentity{Host: p.Host, PID: p.PID, Comm: p.Comm}
	return StateLock{Party: party, Session: state.OrphanHolder, Ino: p.Ino, Mode: p.Mode, Since: p.Since, Orphan: p}
}

// BlockersOf yields the locks and earlier requests that block a reported request, orphan locks
// first. A process can appear several times. The search below a directory is bounded, and can miss
// some blockers; see [state.View.Blockers]. Other hosts' requests, and a compatible request that is
// merely ahead in the queue, appear only if nothing else explains the wait.
func BlockersOf(v *state.View, w *state.Report) iter.Seq[StateLock] {
	if rangeWait, ok := findRangeWait(v, w); ok {
		return conflictingRanges(v, w.Ino, rangeWait)
	}
	needed := reportedModeAt(w.WaitsAt, w)
	return func(yield func(StateLock) bool) {
		isBlocked := false
		for p := range v.BlockingOrphanLocks(w.WaitsAt, needed) {
			isBlocked = true
			if !yield(OrphanLock(p)) {
				return
			}
		}
		for l := range directoryLocksAhead(v, w) {
			isBlocked = true
			if !yield(l) {
				return
			}
		}
		isExplained := sync.OnceValue(func() bool { return isBlockedByOthers(v, w, needed) })
		for r := range v.OwnConflicts(w) {
			if r.Ino != w.Ino && isExplained() {
				continue // a process may be exempt from its own locks above and below
			}
			isBlocked = true
			if !yield(ReportedLock(v, r)) {
				return
			}
		}
		var compatibleAhead *state.Report
		for r := range v.Blockers(w) {
			if isStoppedBehind(r, w) {
				continue
			}
			if r.IsWait() && queue.Compatible(reportedModeAt(w.WaitsAt, r), needed) {
				compatibleAhead = cmp.Or(compatibleAhead, r)
				continue
			}
			isBlocked = true
			if !yield(ReportedLock(v, r)) {
				return
			}
		}
		if isBlocked {
			return
		}
		for r := range v.ConflictingWaits(w.Ino, w.Mode) {
			if !r.Turn().Before(w.Turn()) {
				continue
			}
			isBlocked = true
			if !yield(ReportedLock(v, r)) {
				return
			}
		}
		if !isBlocked && compatibleAhead != nil {
			yield(ReportedLock(v, compatibleAhead))
		}
	}
}

// reportedModeAt returns the mode that r needs on its resource or on a directory above it.
func reportedModeAt(ino uint64, r *state.Report) queue.Mode {
	if ino == r.Ino {
		return r.Mode
	}
	return r.Mode.Intent()
}

// isStoppedBehind reports whether r is a later request below w's directory that waits at the gate.
// The state takes it for a blocker, because it assumes that r has intents.
func isStoppedBehind(r, w *state.Report) bool {
	return table.IsStoppedPlace(r.Rank) && r.WaitsAt != w.WaitsAt && r.FirstIndex >= w.FirstIndex
}

// directoryLocksAhead yields the conflicting locks on the directories above a request that waits at
// the gate. It has yet to pass them, although it is reported at its own resource.
func directoryLocksAhead(v *state.View, w *state.Report) iter.Seq[StateLock] {
	return func(yield func(StateLock) bool) {
		if !table.IsStoppedPlace(w.Rank) {
			return
		}
		intent := w.Mode.Intent()
		for _, dir := range dirsAbove(v, w.Ino) {
			for p := range v.BlockingOrphanLocks(dir.Ino, intent) {
				if !yield(OrphanLock(p)) {
					return
				}
			}
			for r := range v.ConflictingLocks(dir.Ino, intent) {
				if !yield(ReportedLock(v, r)) {
					return
				}
			}
		}
	}
}

// isBlockedByOthers reports whether another process or host holds a lock in the way of w, which
// needs the given mode at the resource where it is queued.
func isBlockedByOthers(v *state.View, w *state.Report, needed queue.Mode) bool {
	for r := range v.Blockers(w) {
		if !r.IsWait() {
			return true
		}
	}
	for x := range v.HostLocks(w.WaitsAt) {
		if x.Session != w.Session && x.Mode != queue.None && !queue.Compatible(x.Mode, needed) {
			return true
		}
	}
	return false
}

// InheritedLocks yields the locks that a waiting process has inherited from other processes.
func InheritedLocks(v *state.View, w *state.Report) iter.Seq[StateLock] {
	return func(yield func(StateLock) bool) {
		for _, k := range w.HeldLocks {
			if r := v.Report(k); r != nil && r.Tgid != w.Tgid && !yield(ReportedLock(v, r)) {
				return
			}
		}
	}
}

// findRangeWait returns the byte-range request that a report is about, if it is still waiting.
func findRangeWait(v *state.View, r *state.Report) (state.RangeWait, bool) {
	if r.Kind == state.ReportRange {
		for w := range v.RangeWaits(r.Ino) {
			if w.Session == r.Session && w.ID == r.RangeID {
				return w, true
			}
		}
	}
	return state.RangeWait{}, false
}

// conflictingRanges yields the byte-range locks, and then the earlier requests, that conflict with
// a waiting request.
func conflictingRanges(v *state.View, ino uint64, w state.RangeWait) iter.Seq[StateLock] {
	return func(yield func(StateLock) bool) {
		visit := func(r state.Range, isWait bool) (wantsMore bool) {
			isOwn := r.Session == w.Session && r.Owner == w.Owner
			isDisjoint := r.Start > w.End || w.Start > r.End
			areBothReads := !r.Write && !w.Write
			isCompatible := isDisjoint || areBothReads
			if isOwn || isCompatible {
				return true
			}
			l := rangeLock(v, ino, r)
			l.IsWait = isWait
			return yield(l)
		}
		for r := range v.Ranges(ino) {
			if !visit(r, false) {
				return
			}
		}
		for x := range v.RangeWaits(ino) {
			if isSelf := x.ID == w.ID && x.Session == w.Session; isSelf || !visit(x.Range, true) {
				return
			}
		}
	}
}
