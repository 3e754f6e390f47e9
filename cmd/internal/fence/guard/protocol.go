package guard

import (
	"time"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// These messages are sent over a socket.Conn. A guard may be an older version than its daemon, so
// fields may be added but must never change their name or meaning. All points in time are readings
// of package boottime's clock.

// A Request is a message to the guard. Each request gets one Response, in order, and is safe to
// repeat. The Lease field is applied before the others. At most one of Hello, Hold, Heirs, Forget,
// Kill and Check may be set.
type Request struct {
	Lease  *Lease
	Hello  *Hello
	Hold   *HolderSpec // registers a holder; may be refused
	Heirs  *Heirs
	Forget uint64 // ID of a holder that has released its lock
	Kill   *Kill

	Check           *WatchdogCheck
	ReadMaintenance bool // see SetMaintenance
}

// A Lease tells the guard the time by which a session's holders must be dead. The guard ignores an
// update whose End is earlier than the one that it already has.
type Lease struct {
	Session uint64
	End     time.Duration
	TTL     time.Duration // the session TTL
}

// Hello is the first request that a daemon sends on each connection.
type Hello struct {
	PIDNamespace string
	Holders      []HolderSpec // holders that already have their locks; the guard may know them
	Kills        []Kill       // kills that have not finished

	// Watchdog holds the settings of a watchdog that a previous guard may have left running for
	// this daemon. It is nil if there is none.
	Watchdog *Watchdog
}

// A HolderSpec describes the holder of a fenced lock to the guard. It lists the processes and
// cgroups that must be dead before the lock is granted to someone else.
type HolderSpec struct {
	ID      uint64
	Session uint64

	PIDs     []int    // killed along with their descendants
	Cgroups  []string // cgroup directories
	Commands []string // run with sh -c after the kill; each must exit with status 0
	Watchdog *Watchdog

	// File is the locked file, and Opened is when it was opened. The guard uses them to find heirs
	// after the daemon has exited. File is zero if the lock cannot be inherited.
	File   process.File
	Opened time.Duration

	// The remaining fields describe the holder in log messages, in the history and in the record of
	// a reset. Path, PID and Token are also passed to Commands as environment variables.
	Host, Comm, Path string
	PID              uint32
	Mode             queue.Mode
	Token, Parent    uint64
}

// Watchdog describes the device that resets the machine if a holder does not die in time.
type Watchdog struct {
	Device  string // if empty, the guard only logs
	Timeout time.Duration
	Delay   time.Duration // how long after its timeout the device may reset the machine
}

// resetTime returns the longest possible time from when the watchdog is last fed until it resets
// the machine.
func (w *Watchdog) resetTime() time.Duration { return w.Timeout + w.Delay }

// Heirs asks the guard to add processes to the registered holder with the given ID.
type Heirs struct {
	ID   uint64
	PIDs []int
}

// Kill asks the guard to kill a holder immediately. The guard always sends a Termination message
// afterwards, even if it does not know the holder.
type Kill struct {
	ID       uint64
	Reason   string
	Deadline time.Duration // when the lock may be granted again, unless the lease expires first
}

// A WatchdogCheck asks the guard to run watchdog.Check on a device. If the guard has already armed
// the device, the check succeeds and reports the current timeout.
type WatchdogCheck struct {
	Device string
	Wanted time.Duration
}

// A Message is sent by the guard to a connected daemon or lockfs command. Exactly one field is set.
// The field names are part of the wire format, so they must not be renamed to match their types.
type Message struct {
	Answer *Response
	Ending *Termination
}

// A Response reports the outcome of a Request, and the guard's state after it.
type Response struct {
	Refused string
	IsBusy  bool // the request was refused with watchdog.ErrBusy

	Holders int           // the number of registered holders
	IsArmed bool          // the watchdog is running
	Timeout time.Duration // for a WatchdogCheck: the device's timeout
	Warning string        // for a Hello: why the guard may be slow to act
}

// A Termination tells all connected daemons that the guard has finished terminating a holder.
type Termination struct {
	ID           uint64
	HasKilled    bool // a process was still alive, or a fence command was run
	HasSurvivors bool // a process was alive, or a command had not succeeded, at the deadline
}
