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
	// Granted means that a request or conversion was granted. The event carries the lock, its new
	// mode and its fencing token.
	Granted
	// Refused means that a request or conversion failed. Event.Reason says why. The lock normally
	// keeps its previous mode.
	//
	// The exception is a lock that was already granted locally, but could not be made persistent
	// (see Persisting). It gets the strongest mode that is covered by both its previous mode and
	// the requested one.
	Refused
	// Blocking means that Lock blocks a request for Mode. If that request is local, Waiter
	// identifies it. If it is on another host, Requester does.
	Blocking
	// Waiting means that a request has moved on to the queue of Event.Ino, and is not the only lock
	// there. (A request waits at each ancestor in turn, and finally at its own resource.) The
	// caller should find the requesting process's locks in that queue, and pass them to
	// SetOwnLocks.
	Waiting
	// Deadlock means that a request is waiting for a lock held by its own process; see
	// SelfDeadlock. The caller decides whether another thread could still release that lock.
	Deadlock
	// Lost means that a lock was taken away from its holder and removed from the table.
	Lost
	// Jeopardy means that half of the lease has passed. Nothing is granted until a Safe event
	// follows. The event has no Lock.
	Jeopardy
	// Safe means that the lease has been renewed and jeopardy is over. The event has no Lock.
	Safe
	// Persisting means that a request has been granted locally, but the state has yet to record the
	// lock as persistent. A Granted, Refused or Lost event follows.
	Persisting
	// Orphaned means that the state is about to turn a persistent lock into an orphan. Event.Lock
	// is the substitute that was passed to MakeOrphan. The table has already removed that
	// substitute.
	Orphaned
)

var eventNames = [...]string{
	Granted: "granted", Refused: "refused", Blocking: "blocking", Waiting: "waiting",
	Deadlock: "deadlock", Lost: "lost", Jeopardy: "jeopardy", Safe: "safe", Persisting: "recording", Orphaned: "left",
}

func (k EventKind) String() string {
	if int(k) < len(eventNames) && eventNames[k] != "" {
		return eventNames[k]
	}
	return fmt.Sprintf("event %d", uint8(k))
}

// Reason says why a request was refused. It implements error.
type Reason uint8

const (
	Busy     Reason = iota + 1 // a try-lock found the lock in use
	NoLocks                    // a limit of locks or waiters was reached, here or in the cluster
	NotFound                   // the resource does not exist
	NoLease                    // the host has no session or is in jeopardy
	// Overlap means that granting the request would give one owner two conflicting persistent
	// locks.
	Overlap
)

var reasonNames = [...]string{
	Busy: "busy", NoLocks: "too many locks", NotFound: "no such resource", NoLease: "no lease", Overlap: "excludes a persistent lock",
}

func (r Reason) Error() string {
	if int(r) < len(reasonNames) && reasonNames[r] != "" {
		return reasonNames[r]
	}
	return fmt.Sprintf("reason %d", uint8(r))
}

// Event tells the caller what happened to a lock. Events are delivered in order.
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

// Requester identifies the process or thread that made a request on another host.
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

// Output holds the proposals and events that the table has produced since the last
// [Table.TakeOutput].
type Output struct {
	// Proposals are the commands to propose, in order. The caller must set their Session and Seq
	// fields before its next call to ApplyChange. It must modify these commands rather than copies,
	// because the table reads those fields to match results to commands.
	Proposals []*statepb.Command
	Events    []Event
}
