package lease

import (
	"context"
	"errors"
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
)

// ErrNotRenewed means that the lease is about to expire, so the holder must stop its work.
var ErrNotRenewed = errors.New("the session was not renewed in time")

// A Watch monitors a holder's deadline by polling the lease.
type Watch struct {
	// Read queries the daemon. It may block forever, and is never called concurrently. An error
	// leaves the deadline unchanged.
	Read func() (Reading, error)
	// Lead returns how long before the deadline Await should return.
	Lead func(Reading) time.Duration
}

// Await polls the lease, starting from the given reading, until the deadline is near (see
// Watch.Lead) or ctx is done. It returns the reading with the latest deadline, along with either
// ErrNotRenewed or the context's cause. A call to Read may still be running when it returns.
//
// A process that was stopped or delayed may simply have missed the news of a renewal. Before giving
// up, it therefore waits for one more reply. The wait is as long as the process was delayed, up to
// a tenth of the session TTL.
func (w Watch) Await(ctx context.Context, first Reading) (Reading, error) {
	timer, err := boottime.NewTimer()
	if err != nil {
		return first, err
	}
	defer timer.Close()

	c := newCountdown(first, w.Lead)
	answers, isAsking := make(chan func(), 1), false
	for {
		wakeAt, isDue, isOver := c.advance(boottime.Now())
		if isOver && len(answers) == 0 {
			return c.last, ErrNotRenewed
		}
		if isDue && !isAsking {
			isAsking = true
			go func() {
				r, err := w.Read()
				answers <- func() {
					if err == nil {
						c.update(r)
					}
				}
			}()
		}

		timer.Set(wakeAt)
		select {
		case apply := <-answers:
			apply()
			isAsking = false
		case <-timer.C:
		case <-ctx.Done():
			return c.last, context.Cause(ctx)
		}
	}
}

// A countdown decides when to poll the lease and when to give up. The caller supplies the time.
type countdown struct {
	lead func(Reading) time.Duration
	last Reading // the reading with the latest deadline

	nextPollAt    time.Duration
	extendedUntil time.Duration // after running late, wait for a reply until this time
	extensions    int           // number of extensions since the deadline last moved
}

// maxExtensions limits how many times a process may wait past its deadline for the daemon's reply
// because the process itself was stopped or delayed.
const maxExtensions = 3

func newCountdown(first Reading, lead func(Reading) time.Duration) *countdown {
	return &countdown{lead: lead, last: first, nextPollAt: first.PolledAt + first.SessionTTL/pollDivisor}
}

// update records a new reading. A slow reply underestimates the deadline, so the later of two
// deadlines wins.
func (c *countdown) update(r Reading) {
	if r.Deadline > c.last.Deadline || c.last.Deadline == boottime.Never {
		c.last, c.extensions = r, 0
	}
}

// advance moves the countdown to the current time. It returns when to call advance next, whether it
// is time to poll the lease, and whether it is time to give up.
func (c *countdown) advance(now time.Duration) (wakeAt time.Duration, isDue, isOver bool) {
	interval, tick := c.last.SessionTTL/pollDivisor, c.last.SessionTTL/fastPollDivisor
	end := c.last.Deadline - c.lead(c.last)

	if isDue = now >= c.nextPollAt; isDue {
		late := now - c.nextPollAt
		mayExtend := c.extensions == 0 && late > tick || c.extensions < maxExtensions && late > interval
		if until := now + c.extraWait(now, late); mayExtend && until > end {
			c.extendedUntil = until
			c.extensions++
		}
		c.nextPollAt = now + min(interval, max((end-now)/2, tick))
	}

	end = max(end, c.extendedUntil)
	return min(c.nextPollAt, end), isDue, now >= end
}

// extraWait returns how much longer to wait for the daemon's reply, given how late this process is
// running. If there is still time to stop the work before the lease expires, the wait is shortened
// so that it does not use up that time.
func (c *countdown) extraWait(now, late time.Duration) time.Duration {
	patience, margin := min(late, c.last.SessionTTL/pollDivisor), c.last.SessionTTL/marginDivisor
	if now-margin < c.last.Deadline {
		return min(patience, max(c.last.Deadline-now, margin/2))
	}
	return patience
}
