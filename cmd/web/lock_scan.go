package web

import (
	"iter"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// pageLocksRead limits how many locks of each kind are read for one page.
const pageLocksRead = 50_000

// LockCounts holds the totals for all locks and requests, including those that the page hides. Like
// JobCounts, they must not depend on the filter.
type LockCounts struct {
	Held          int  `json:"held"`
	Waiting       int  `json:"waiting"`
	HiddenHeld    int  `json:"hidden-held"`
	HiddenWaiting int  `json:"hidden-waiting"`
	More          bool `json:"more"` // the counts are too low: there are more locks than one page reads
}

func (c *LockCounts) add(l lockd.StateLock, isHidden bool) {
	total, hidden := &c.Held, &c.HiddenHeld
	if l.IsWait {
		total, hidden = &c.Waiting, &c.HiddenWaiting
	}
	*total++
	if isHidden {
		*hidden++
	}
}

// A fileUser is a process that has a lock or a request on a file.
type fileUser struct {
	ino, session uint64
	pid          uint32
}

func fileUserOf(l lockd.StateLock) fileUser {
	return fileUser{ino: l.Ino, session: l.Session, pid: l.Party.PID}
}

// scanLocks calls visit for the cluster's byte ranges, locks, requests and orphan locks. It returns
// false if it has left some out because of pageLocksRead.
//
// A process may hold NL on a file only to have it open for byte ranges, as `lockfs run --fcntl` does.
// scanLocks omits that lock, which would make a waiting process look like a holder.
func scanLocks(v *state.View, visit func(lockd.StateLock)) (isComplete bool) {
	usesRanges := map[fileUser]bool{}
	hasAllRanges := visitFirst(lockd.AllRangeLocks(v), func(l lockd.StateLock) {
		usesRanges[fileUserOf(l)] = true
		visit(l)
	})
	hasAllReports := visitFirst(lockd.AllReportedLocks(v), func(l lockd.StateLock) {
		if l.Mode != queue.NL || !usesRanges[fileUserOf(l)] {
			visit(l)
		}
	})
	hasAllOrphans := visitFirst(v.AllPersistentLocks(), func(l *state.PersistentLock) {
		if l.IsOrphan() { // the others have reports
			visit(lockd.OrphanLock(l))
		}
	})
	return hasAllRanges && hasAllReports && hasAllOrphans
}

// visitFirst visits up to pageLocksRead items, and reports whether those were all.
func visitFirst[T any](items iter.Seq[T], visit func(T)) bool {
	read := 0
	for item := range items {
		if read == pageLocksRead {
			return false
		}
		read++
		visit(item)
	}
	return true
}
