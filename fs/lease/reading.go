package lease

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// How a session's time to live is divided.
const (
	// GraceDivisor is the part that a grace may take. Renewals and a new leader need the rest.
	GraceDivisor    = 5
	marginDivisor   = 40  // the deadline is this part before the end of the lease
	pollDivisor     = 10  // the daemon is asked at this interval
	fastPollDivisor = 200 // and at this one when time is nearly up
)

// DefaultGrace is the grace of a holder that names none, if it fits the session.
const DefaultGrace = 2 * time.Second

// assumedTTL sets the intervals of questions to a daemon that does not tell its lease. A newer one
// may take its mounts over.
const assumedTTL = 10 * time.Second

// A Reading is one answer of the daemon. Its times are of package boottime.
type Reading struct {
	PolledAt   time.Duration
	Deadline   time.Duration // boottime.Never if the daemon is too old to tell
	SessionTTL time.Duration
	Session    uint64
	State      ioc.State // of the descriptor's lock; ioc.Held if the daemon is too old to tell
}

// Read asks the daemon of a descriptor. It blocks while the daemon is stopped. For the grace see
// ioc.Lease. With an error the reading has no deadline.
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

// ReadingOf returns the reading for the answer to a question that was asked at a time.
func ReadingOf(asked time.Duration, l ioc.Lease) Reading {
	return Reading{asked, asked + l.Left - l.SessionTTL/marginDivisor, l.SessionTTL, l.Session, l.State}
}

// PollInterval returns the time between two questions that keeps a deadline up to date.
func (r Reading) PollInterval() time.Duration { return r.SessionTTL / pollDivisor }

// AllowsGrace reports whether a holder can begin a grace before the deadline, and yet outlast the failure
// of a leader.
func (r Reading) AllowsGrace(grace time.Duration) bool { return grace <= r.SessionTTL/GraceDivisor }

// DefaultGrace returns the constant DefaultGrace, or the longest grace that fits.
func (r Reading) DefaultGrace() time.Duration { return min(DefaultGrace, r.SessionTTL/GraceDivisor) }
