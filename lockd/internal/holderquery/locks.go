// This file defines the locks that the queries deal with.

package holderquery

import (
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// A LockSummary is a held lock, as one host describes it to another. Its fields are those of a
// lockd.LockInfo.
type LockSummary struct {
	Mode        queue.Mode
	Flags       queue.Flags
	Token       uint64
	Since       time.Time
	FirstCommit uint64

	PID       uint32
	Tgid      uint32
	PseudoPID uint64
	UID       uint32
	Comm      string
}

// HasCommitIn reports whether n includes a commit that was made during the lock.
func (l *LockSummary) HasCommitIn(n *state.Node) bool {
	return l.FirstCommit != 0 && l.FirstCommit <= n.Generation
}

// RefusableFlag marks a lock in an answer whose try-lock may yet be refused. A process cannot
// request that flag.
const RefusableFlag = queue.Try

// A ListedLock is a held lock in a listing, or one that is about to be added to a listing.
type ListedLock struct {
	LockSummary
	Ino  uint64
	Host string
	// Session is the session to ask about the lock. It is 0 if there is none, or if that session has
	// just named the lock as its writer.
	Session    uint64
	IsReported bool // it was listed from a report
}

// IsReleased reports whether r is the leftover report of a lock that has already been released. A
// lock counts as released if its host lock no longer covers it, or if it has become an orphan.
func IsReleased(v *state.View, r *state.Report) bool {
	if r.IsWait() {
		return false
	}
	if !v.HostLock(r.Ino, r.Session).Covers(r.Mode) {
		return true
	}
	return r.Flags&queue.Persistent != 0 && v.FindOrphanLock(r.Ino, r.Mode, r.Token, r.PID) != nil
}
