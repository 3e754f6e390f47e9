package table

import (
	"github.com/lockfs/lockfs/lockd/internal/intrusive"
	"github.com/lockfs/lockfs/lockd/queue"
)

// Lock is the lock or request of one open descriptor. The caller allocates it, usually inside its
// file handle, and sets Ino, PID, UID, User, OutlivesName and Task before the first request. The
// pointer is the lock's identity, so the caller must not modify or move a Lock until it is
// released. The mutex that guards the [Table] also guards these fields.
type Lock struct {
	Ino  uint64 // of the resource
	PID  uint32 // of the requesting thread, for listings and owners
	UID  uint32
	User any // for the caller's use

	// OutlivesName allows the file to be unlinked while the lock is held. The lock stays valid
	// after the unlink. Without this flag, the lock prevents unlinking.
	OutlivesName bool

	IsOutput bool // for the caller's use; it is here to fill the padding

	isPersisting, isBecomingOrphan bool // see persistent.go

	// The table sets the fields from Mode through Token. The caller may read them.
	Mode   queue.Mode  // granted, or None
	Wanted queue.Mode  // requested by the waiting request, or None
	Flags  queue.Flags // of the last request
	// Since is the time of the grant, or of the request if nothing is granted yet. It is in
	// nanoseconds, on the same clock as the times passed to Tick. The caller may replace it with a
	// more precise time.
	Since int64
	Token uint64 // fencing token; below PW, a lower bound for the next writer's token

	resource *resource  // nil: the lock is not in the table
	waiting  *waitState // nil: no request is pending

	persistentID uint32 // of its record in the state; 0: an ordinary lock

	Task uint32 // the task within the process that owns the lock; 0: the whole process
}

// waitState is the state of a request or conversion until it is granted or withdrawn.
type waitState struct {
	// resource is where the request is queued, or nil if it is in no queue. It is either the
	// requested resource or one of its ancestors. A stopped request counts as waiting at the
	// requested resource, although it is not in that queue, and has no intents.
	resource *resource
	rank     uint64 // order of arrival among all requests
	// place is the request's position in the queue where it is waiting, which can differ from the
	// order of arrival. See Table.Place.
	place           int64
	ownLocks        []*Lock               // other locks of the same owner, as far as the caller knows
	processIndex    *ProcessIndex         // further locks of the same owner; may be nil
	exemptions      *exemptions           // computed from ownLocks; nil: not computed yet
	stopped         *stoppedRequest       // nil unless the request waits at the gate
	futileRaiseAt   *resource             // see raiseIsFutile
	admittedAt      int64                 // when it last left the gate
	tryLockDeadline int64                 // when a try-lock times out
	links           intrusive.Links[Lock] // in Table.waitingLocks
	prevSame        *Lock                 // circular list of the requests for the same Ino, by rank
	nextSame        *Lock
	alternates      queue.Flags     // modes to try after the current attempt
	mainMode        queue.Mode      // the mode originally requested
	inUseQuery      inUseQueryState // progress of a try-lock's AskInUse
	slotPhase       slotPhase
	isConversion    bool
	mayOvertake     bool // see LetOvertake
	hasEnteredEarly bool // see obstacleToEntry
	isTryLock       bool // refused if the lock is in use
}

func waitLinks(l *Lock) *intrusive.Links[Lock] { return &l.waiting.links }

// IsHeld reports whether the lock is granted in some mode.
func (l *Lock) IsHeld() bool { return l.Mode != queue.None }

// IsWaiting reports whether a request or conversion of the lock is waiting.
func (l *Lock) IsWaiting() bool { return l.waitResource() != nil }

// IsConverting reports whether a conversion of the lock is waiting.
func (l *Lock) IsConverting() bool { return l.waitResource() != nil && l.isConversion() }

// WaitsAt returns the inode at which the request is waiting, which is either the requested inode or
// one of its ancestors. It returns 0 if the request is not waiting.
func (l *Lock) WaitsAt() uint64 {
	if l.waitResource() == nil {
		return 0
	}
	return l.waitResource().ino
}

// waitResource returns the resource where the lock waits, or nil if it does not wait.
func (l *Lock) waitResource() *resource {
	if l.waiting == nil {
		return nil
	}
	return l.waiting.resource
}

// isInOwnQueue reports whether l's request has reached the queue of the requested resource.
func (l *Lock) isInOwnQueue() bool { return l.waitResource() == l.resource && !l.IsStopped() }

// waitsBelow reports whether l is waiting in the queue of one of r's descendants.
func (l *Lock) waitsBelow(r *resource) bool {
	at := l.waitResource()
	return at != nil && at != r && !l.IsStopped() && at.isBelow(r)
}

// ownLocks returns the other locks of l's process, as recorded for l's pending request. They are
// recorded only while a request is pending; at other times the result is nil.
func (l *Lock) ownLocks() []*Lock {
	if l.waiting == nil {
		return nil
	}
	return l.waiting.ownLocks
}

// processIndex returns the ProcessIndex that was passed with l's pending request. It returns nil if
// there is no such request or index.
func (l *Lock) processIndex() *ProcessIndex {
	if l.waiting == nil {
		return nil
	}
	return l.waiting.processIndex
}

func (l *Lock) isConversion() bool { return l.waiting != nil && l.waiting.isConversion }

func (l *Lock) isTryLock() bool { return l.waiting != nil && l.waiting.isTryLock }
