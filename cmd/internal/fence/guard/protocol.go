package guard

import (
	"time"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// The messages go through a socket.Conn. A guard may be of an older version than its daemon, so
// fields may be added, but none may change its meaning. All times are those of package boottime.

// A Request gets one Answer, in the order of the requests. Its parts are carried out in the order
// of the fields. A request may be repeated.
type Request struct {
	Lease  *Lease
	Hello  *Hello
	Hold   *Holder // may be refused
	Heirs  *Heirs
	Forget uint64 // ID of a holder that has released its lock
	Kill   *Kill

	Check           *WatchdogCheck
	ReadMaintenance bool // see SetMaintenance
}

// A Lease says when the holders of a session must be dead. An earlier end than the known one is
// ignored.
type Lease struct {
	Session uint64
	End     time.Duration
	TTL     time.Duration // of the session
}

// Hello is the first request of a daemon.
type Hello struct {
	PIDNamespace string
	Holders      []Holder // that have their locks already; the guard may know them
	Kills        []Kill   // that are not finished

	// Watchdog is set if a guard that has ended may have left the device running for this daemon.
	Watchdog *Watchdog
}

// A Holder is what must be dead before a fenced lock passes on.
type Holder struct {
	ID      uint64
	Session uint64

	PIDs     []int    // each with its descendants
	Cgroups  []string // directories
	Commands []string // for sh -c; each must exit with 0
	Watchdog *Watchdog

	// The file of the descriptor and the time of its open, to find heirs when the daemon has ended.
	// File is zero if the lock is not inherited.
	File   process.File
	Opened time.Duration

	// For the log and the history.
	Host, Comm, Path string
	PID              uint32
	Mode             queue.Mode
	Token, Parent    uint64
}

// A Watchdog resets the machine if a holder is not dead in time.
type Watchdog struct {
	Device  string // empty: the guard only logs
	Timeout time.Duration
	Delay   time.Duration // how long after its timeout the device may reset the machine
}

// resetTime returns the longest time from the last feeding to the reset.
func (w *Watchdog) resetTime() time.Duration { return w.Timeout + w.Delay }

// Heirs are more processes of a holder.
type Heirs struct {
	ID   uint64
	PIDs []int
}

// Kill ends a holder at once. An Ending follows, also if the guard does not know the holder.
type Kill struct {
	ID       uint64
	Reason   string
	Deadline time.Duration // when the lock passes on, unless the lease ends before
}

// A WatchdogCheck asks for watchdog.Check. A device that the guard has armed passes as it is.
type WatchdogCheck struct {
	Device string
	Wanted time.Duration
}

// A Message is what the guard sends. One field is set.
type Message struct {
	Answer *Response
	Ending *Termination
}

// An Answer says that a Request was carried out, or why not.
type Response struct {
	Refused string
	IsBusy  bool // the reason is watchdog.ErrBusy

	Holders int           // how many the guard has
	IsArmed bool          // the watchdog is running
	Timeout time.Duration // for a WatchdogCheck
	Warning string        // for Hello: what may delay the guard
}

// An Ending tells all daemons that the guard has finished with a holder that had to die.
type Termination struct {
	ID           uint64
	HasKilled    bool // something was alive
	HasSurvivors bool // something was not dead at the deadline
}
