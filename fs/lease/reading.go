package lease

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// The session TTL is divided by these constants to get time limits and polling intervals.
const (
	// GraceDivisor limits the grace period to a fifth of the session TTL. The grace period is the
	// time that a holder is given to stop its work, and it ends at the lease deadline. The rest of
	// the TTL must be long enough to elect a new leader and renew the session, or holders would
	// stop needlessly.
	GraceDivisor    = 5
	marginDivisor   = 40  // the deadline is TTL/40 before the lease expires
	pollDivisor     = 10  // the daemon is polled every TTL/10
	fastPollDivisor = 200 // and as often as every TTL/200 near the deadline
)

// DefaultGrace is the grace period of a holder that does not specify one, provided that the session
// TTL allows it.
const DefaultGrace = 2 * time.Second

// assumedTTL is the session TTL that is assumed if a descriptor reports no lease. It determines the
// polling interval.
const assumedTTL = 10 * time.Second

// A Reading is the result of one lease query. Its points in time are on the boottime clock.
type Reading struct {
	PolledAt   time.Duration
	Deadline   time.Duration // boottime.Never if the descriptor reports no lease
	SessionTTL time.Duration
	Session    uint64
	State      ioc.State // of the descriptor's lock; ioc.Held if it reports no lease
}

// Read queries the lease of the daemon that serves fd, and blocks while that daemon hangs. For the
// meaning of grace, see ioc.Lease. On error, the reading's Deadline is boottime.Never.
func Read(fd int, grace time.Duration) (Reading, error) {
	for {
		asked := boottime.Now()
		l, err := ioc.LeaseOf(fd, grace)
		if err == nil {
			return ReadingOf(asked, l), nil
		}
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if errors.Is(err, unix.ENOTTY) {
			err = nil
		}
		return Reading{PolledAt: asked, Deadline: boottime.Never, SessionTTL: assumedTTL, State: ioc.Held}, err
	}
}

// ReadingOf builds a Reading from the time of a CmdLease call and its result. The caller must read
// the clock before making the call, so that a slow reply makes the deadline earlier rather than
// later.
func ReadingOf(asked time.Duration, l ioc.Lease) Reading {
	return Reading{asked, asked + l.Left - l.SessionTTL/marginDivisor, l.SessionTTL, l.Session, l.State}
}

// PollInterval returns how often to query the lease to keep the deadline up to date.
func (r Reading) PollInterval() time.Duration { return r.SessionTTL / pollDivisor }

// AllowsGrace reports whether a grace period is short enough for the session TTL. A holder starts
// to stop its work one grace period before the lease deadline. If that is too early, the holder
// could stop during an ordinary leader failover, which briefly delays renewals.
func (r Reading) AllowsGrace(grace time.Duration) bool { return grace <= r.SessionTTL/GraceDivisor }

// DefaultGrace returns the constant DefaultGrace, or the longest allowed grace period if that is
// shorter.
func (r Reading) DefaultGrace() time.Duration { return min(DefaultGrace, r.SessionTTL/GraceDivisor) }
