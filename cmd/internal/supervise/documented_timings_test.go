package supervise

import (
	"testing"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/timings"
)

// The session is last renewed at time 0. That the signals are sent at the times computed here is
// tested by TestKillIsDueAfterTheGraceButNotAfterTheDeadline, and in fs/lease.
func TestDocumentedTimingsOfACommand(t *testing.T) {
	reading := lease.ReadingOf(0, ioc.Lease{Left: timings.LeaseDuration(t), SessionTTL: state.DefaultTTL})
	byDefault, withoutGrace := &Job{Grace: DefaultGrace}, &Job{Grace: 0}
	signalTime := reading.Deadline - byDefault.grace(reading)
	timings.Check(t, "| # s | `lockfs run` sends SIGTERM", signalTime)
	timings.Check(t, "| # s | This is the deadline", reading.Deadline)

	survived := signalTime - timings.RenewalInterval(t)
	timings.Check(t, "| a command under `lockfs run` | # s", survived)
	// A daemon that hangs cannot report a renewal that it made after the last poll.
	timings.Check(t, "or # s if the daemon hangs", survived-reading.PollInterval())
	timings.Check(t, "`--grace 0` adds # s to both", byDefault.grace(reading)-withoutGrace.grace(reading))
	timings.Check(t, "take more than # s to stop", state.DefaultTTL/lease.GraceDivisor)
}
