package table

import (
	"fmt"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// EventKind is the kind of an [Event].
type EventKind uint8

const (
	_ EventKind = iota
	// Granted means that the request or conversion of Lock was granted in Mode, with Token.
	Granted
	// Refused means that the request or conversion of Lock was withdrawn, for Reason. The lock
	// keeps the mode that it had. If the refusal follows Recording, the lock keeps only the part of
	// that mode which the requested mode covers.
	Refused
	// Blocking means that Lock blocks a request for Mode: that of Waiter on this host, or of
	// Requester on another.
	Blocking
	// Waiting means that Lock, which waited elsewhere on its path, has moved on and waits at Ino,
	// which other locks use. The caller then looks for rivals of the same owner and names them with
	// SetOwnLocks.
	Waiting
	// Deadlock means that Lock waits for a lock of its own owner, see SelfDeadlock. The caller
	// decides whether another thread can release that.
	Deadlock
	// Lost means that Lock was taken away. It is no longer in the table.
	Lost
	// Jeopardy means that half of the lease has passed. Nothing is granted until Safe. The event
	// has no Lock.
	Jeopardy
	// Safe ends Jeopardy. The event has no Lock.
	Safe
	// Persisting means that the request of Lock waits in no queue any more, only for its record in
	// the state. Granted, Refused or Lost follows.
	Persisting
	// Orphaned means that Lock, a substitute (see Leave), is out of the table and the state is about to
	// make it an orphan lock.
	Orphaned
)

var eventNames = [...]string{
	Granted: "granted", Refused: "refused", Blocking: "blocking", Waiting: "waiting",
	Deadlock: "deadlock", Lost: "lost", Jeopardy: "jeopardy", Safe: "safe", Persisting: "recording", Orphaned: "left",
}

// String returns the name of the kind.
func (k EventKind) String() string {
	if int(k) < len(eventNames) && eventNames[k] != "" {
		return eventNames[k]
	}
	return fmt.Sprintf("event %d", uint8(k))
}

// Reason is why a request was refused. It is an error.
type Reason uint8

const (
	Busy     Reason = iota + 1 // a try or NOQUEUE request for a lock in use
	NoLocks                    // a limit of locks or waiters was reached, here or in the cluster
	NotFound                   // the resource does not exist
	NoLease                    // a try while the host may grant nothing
	// a persistent lock would exclude another persistent lock of its owner
	Overlap
)

var reasonNames = [...]string{
	Busy: "busy", NoLocks: "too many locks", NotFound: "no such resource", NoLease: "no lease", Overlap: "excludes a persistent lock",
}

// Error returns the reason in words.
func (r Reason) Error() string {
	if int(r) < len(reasonNames) && reasonNames[r] != "" {
		return reasonNames[r]
	}
	return fmt.Sprintf("reason %d", uint8(r))
}

// Event tells the caller what happened to a lock. Events come in the order in which they happened.
type Event struct {
	Kind      EventKind
	Reason    Reason     // for Refused
	Mode      queue.Mode // for Granted: the mode held; for Blocking: the mode requested
	Lock      *Lock
	Waiter    *Lock     // for Blocking: the waiting request, if it is on this host
	Requester Requester // for Blocking: the origin of the request, if it is on another host
	Ino       uint64    // for Waiting and Blocking: the resource where the request waits
	Token     uint64    // for Granted
	Converted bool      // for Granted: it was a conversion
}

// Requester is the origin of a request on another host.
type Requester struct {
	Session uint64
	PID     uint32 // of the thread; 0: unknown
	Comm    string // name of the thread; empty: unknown
}

// requesterOf returns the origin of the request behind a Recall or WaitReported change.
func requesterOf(c *state.Change) Requester {
	if c.Kind == state.Recall {
		return Requester{Session: c.OtherSession, PID: c.PID, Comm: c.Name}
	}
	return Requester{Session: c.Session, PID: c.PID, Comm: c.Name}
}

// Output is the result of the inputs since the last [Table.TakeOutput].
type Output struct {
	// Proposals are the commands to propose, in this order. The caller sets Session and Seq of each
	// command in place before its next call of ApplyChange: the table recognizes the answers by
	// them.
	Proposals []*statepb.Command
	Events    []Event
}
