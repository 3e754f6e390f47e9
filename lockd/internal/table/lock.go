package table

import (
	"github.com/lockfs/lockfs/lockd/internal/intrusive"
	"github.com/lockfs/lockfs/lockd/queue"
)

// Lock is the lock of one open descriptor, or its request. The caller allocates it, usually inside
// its handle, and sets the first five fields before the first request. It does not change or move
// the Lock until that is released, since the pointer is its identity. The mutex that guards the
// [Table] guards the fields, too.
type Lock struct {
	Ino  uint64 // of the resource
	PID  uint32 // of the requesting thread, for listings and owners
	UID  uint32
	User any // for the caller's use

	// the lock goes on if its file is removed; false: it stands for the name, and forbids the
	// removal
	OutlivesName bool

	isPersisting, isBecomingOrphan bool // see persistent.go

	// Set by the table; the caller may read them.
	Mode   queue.Mode  // granted, or None
	Wanted queue.Mode  // requested by the waiting request, or None
	Flags  queue.Flags // of the last request
	// time of the grant, or of the request while nothing is granted: in ns, as given to Tick; the
	// caller may refine it
	Since int64
	Token uint64 // of the last grant; below PW a lower bound of the next token

	resource *resource  // nil: the lock is not in the table
	waiting  *waitState // nil: no request is under way

	persistentID uint32 // of its record in the state; 0: an ordinary lock

	Task uint32 // the part of the process that requested the lock; 0: the whole process
}

// waitState is the state of a request or conversion until it is granted or withdrawn.
type waitState struct {
	// where it waits: the lock's resource or an ancestor; nil: it does not wait
	resource *resource
	rank     uint64 // order of arrival among all requests
	// order in the queue where it waits, which it may have reached late, see Place
	place           int64
	ownLocks        []*Lock               // other locks of the same owner, as far as the caller knows
	processIndex    *ProcessIndex         // more of them; may be nil
	exemptions      *exemptions           // by the own locks; nil: not known
	tryLockDeadline int64                 // for a try: time at which it is refused
	links           intrusive.Links[Lock] // in Table.waitingLocks
	prevSame        *Lock                 // ring of the waiting locks of the same Ino, by rank
	nextSame        *Lock
	alternates      queue.Flags     // modes to try after the present attempt
	mainMode        queue.Mode      // the mode requested, while an alternate is tried
	inUseQuery      inUseQueryState // for a try, at the resource where it waits
	isConversion    bool
	mayOvertake     bool // see LetPass
	isTryLock       bool // refused if the lock is in use
}

func waitLinks(l *Lock) *intrusive.Links[Lock] { return &l.waiting.links }

// IsHeld reports whether the lock is granted in some mode.
func (l *Lock) IsHeld() bool { return l.Mode != queue.None }

// IsWaiting reports whether a request or conversion of the lock is waiting.
func (l *Lock) IsWaiting() bool { return l.waitResource() != nil }

// IsConverting reports whether a conversion of the lock is waiting.
func (l *Lock) IsConverting() bool { return l.waitResource() != nil && l.isConversion() }

// WaitsAt returns the inode where the request waits, its own or an ancestor's, and 0 if it does not
// wait.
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

// ownLocks returns the other locks of the same owner that are known for the present request.
func (l *Lock) ownLocks() []*Lock {
	if l.waiting == nil {
		return nil
	}
	return l.waiting.ownLocks
}

// processIndex returns the tally that the present request names, or nil.
func (l *Lock) processIndex() *ProcessIndex {
	if l.waiting == nil {
		return nil
	}
	return l.waiting.processIndex
}

// isConversion reports whether the present request is a conversion.
func (l *Lock) isConversion() bool { return l.waiting != nil && l.waiting.isConversion }

// isTryLock reports whether the present request is refused if the lock is in use.
func (l *Lock) isTryLock() bool { return l.waiting != nil && l.waiting.isTryLock }
