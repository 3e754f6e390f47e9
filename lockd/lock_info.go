package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/internal/holderquery"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// LockInfo describes one lock or request in a listing. For byte ranges, see rangeInfos.
//
// Information about another host's locks comes from that host's reports, which lag by about 100 ms
// (see reporter.go). The TTL of a remote lock is unknown, and a remote conversion appears twice: as
// a lock and as a request.
type LockInfo struct {
	Ino     uint64
	Host    string
	IsLocal bool       // the lock belongs to this host
	Mode    queue.Mode // granted mode, or None
	Wanted  queue.Mode // requested mode, or None
	Convert bool       // the request is a conversion
	IsLost  bool       // kept only until its holder has stopped; known only on its own host
	Flags   queue.Flags
	PID     uint32 // the thread that requested it
	Tgid    uint32 // its process; 0 if that has exited
	// PseudoPID is a substitute ID for a process that the daemon cannot see because it is in
	// another PID namespace. PID and Tgid are 0 for such a process. PseudoPID is 0 if the process
	// is visible or its substitute ID is unknown.
	PseudoPID uint64
	UID       uint32
	Task      uint32 // see Request.Task; known only for local locks
	Comm      string
	Since     time.Time // time of the grant, or of the request if nothing is granted yet
	Token     uint64
	// FirstCommit is the generation of the first value that was committed during a PW or EX lock, or 0
	// if there was none. Reports lack it; see [Host.FindAuthor].
	FirstCommit uint64
	// Place is the request's position among the host's waiters for this resource, starting at 1. It
	// is 0 if the lock is not waiting.
	Place    int
	TTL      time.Duration   // time until the lock expires; 0 if it has no TTL
	Listener notice.Listener // set only for local locks
	Range    *ByteRange      // nil unless this is a byte-range lock

	// record is the state's record of a persistent lock. It is always set for holds and keyed
	// locks.
	record       *state.PersistentLock
	lock         *Lock                                                 // set for local locks
	reportID     uint64                                                // set for remote locks
	session      uint64                                                // set for remote locks
	memberFile   *state.Node                                           // set for a registered member
	orphanID     uint64                                                // set for orphan locks
	rangeOwner   uint64                                                // set for byte-range locks
	turn         state.Turn                                            // set for waiting requests
	findBlockers func() (blockedBy, inherits []notice.ProcessIdentity) // nil unless waiting
	isCurrent    func() bool                                           // nil if unknown
}

// IsCurrent reports whether the lock or request is known to be unchanged since it was listed,
// ignoring its queue position.
func (l *LockInfo) IsCurrent() bool { return l.isCurrent != nil && l.isCurrent() }

// A LockIdentity is a comparable key for one held lock of a resource, and is stable across
// listings.
type LockIdentity struct {
	host                           string
	lock                           *Lock
	reportID, orphanID, rangeOwner uint64
	byteRange                      ByteRange
}

// Identity returns a key that matches this held lock in other listings of the same resource.
func (l *LockInfo) Identity() LockIdentity {
	id := LockIdentity{host: l.Host, lock: l.lock, reportID: l.reportID, orphanID: l.orphanID, rangeOwner: l.rangeOwner}
	if l.Range != nil {
		id.byteRange = *l.Range
	}
	return id
}

// IsOrphan reports whether the lock has outlived its process. If so, Since is the time at which it
// became an orphan.
func (l *LockInfo) IsOrphan() bool { return l.orphanID != 0 }

// IsMember reports whether l stands for a registered member, which takes no intent locks.
func (l *LockInfo) IsMember() bool { return l.memberFile != nil }

// summary returns the fields of a held lock that one host tells another.
func (l *LockInfo) summary() LockSummary {
	return LockSummary{
		Mode: l.Mode, Flags: l.Flags, Token: l.Token, Since: l.Since, FirstCommit: l.FirstCommit,
		PID: l.PID, Tgid: l.Tgid, PseudoPID: l.PseudoPID, UID: l.UID, Comm: l.Comm,
	}
}

// listedLock returns what is needed to ask a held lock's host about it.
func (l *LockInfo) listedLock() *holderquery.ListedLock {
	return &holderquery.ListedLock{LockSummary: l.summary(), Ino: l.Ino, Host: l.Host, Session: l.session, IsReported: l.reportID != 0}
}

// infoOfListedLock describes a lock that is known from its host's answer. It returns nil for nil.
func infoOfListedLock(l *holderquery.ListedLock) *LockInfo {
	if l == nil {
		return nil
	}
	return &LockInfo{
		Ino: l.Ino, Host: l.Host, session: l.Session,
		Mode: l.Mode, Flags: l.Flags, Token: l.Token, Since: l.Since, FirstCommit: l.FirstCommit,
		PID: l.PID, Tgid: l.Tgid, PseudoPID: l.PseudoPID, UID: l.UID, Comm: l.Comm,
	}
}
