package lease

import (
	"context"
	"errors"
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
)

// ErrNotRenewed says that time is up.
var ErrNotRenewed = errors.New("the session was not renewed in time")

// A Watch follows the deadline of a holder.
type Watch struct {
	// Read asks the daemon. It may block for ever; one call runs at a time. An error leaves the
	// deadline as it is.
	Read func() (Reading, error)
	// Lead returns how long before the deadline Await returns.
	Lead func(Reading) time.Duration
}

// Await asks the daemon again and again, from a first reading on. It returns ErrNotRenewed when the
// lead before the deadline begins, or the cause of ctx, and in each case the reading that counts. A
// call of Read may still be running.
//
// A process that was stopped or delayed has missed renewals. So it first waits for an answer for as
// long as it is late, at most for a tenth of the session.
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

// A countdown decides when to ask and when to give up. It has no clock of its own.
type countdown struct {
	lead func(Reading) time.Duration
	last Reading // with the latest deadline

	nextPollAt    time.Duration
	extendedUntil time.Duration // the process was late, and waits for an answer until then
	extensions    int           // since the deadline last moved
}

// maxExtensions limits how often a process that is stopped again and again waits for an answer.
const maxExtensions = 3

func newCountdown(first Reading, lead func(Reading) time.Duration) *countdown {
	return &countdown{lead: lead, last: first, nextPollAt: first.PolledAt + first.SessionTTL/pollDivisor}
}

// update takes an answer. A slow one has an earlier deadline than the lease has, so the later one
// of two deadlines counts.
func (c *countdown) update(r Reading) {
	if r.Deadline > c.last.Deadline || c.last.Deadline == boottime.Never {
		c.last, c.extensions = r, 0
	}
}

// advance returns when to call it again, whether a question is due, and whether time is up.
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

// extraWait returns how long a process that is late waits for an answer. While it can still end its
// work within the lease, it does not wait beyond that.
func (c *countdown) extraWait(now, late time.Duration) time.Duration {
	patience, margin := min(late, c.last.SessionTTL/pollDivisor), c.last.SessionTTL/marginDivisor
	if now-margin < c.last.Deadline {
		return min(patience, max(c.last.Deadline-now, margin/2))
	}
	return patience
}
