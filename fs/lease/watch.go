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
	// Lead returns how long before the given Reading's deadline Await should give up.
	Lead func(Reading) time.Duration
}

// Await polls the lease, starting from the given reading, until the deadline is near (see
// Watch.Lead) or ctx is done. It returns the reading with the latest deadline, along with either
// ErrNotRenewed or the context's cause. A call to Read may still be running when Await returns.
//
// If this process was stopped or delayed, the lease may have been renewed since the last poll.
// Await therefore waits for one more reply before giving up. It waits for as long as the process
// was delayed, up to a tenth of the session TTL.
func (w Watch) Await(ctx context.Context, first Reading) (Reading, error) {
	timer, err := boottime.NewTimer()
	if err != nil {
		return first, err
	}
	defer timer.Close()
	return w.await(ctx, first, clock{now: boottime.Now, wakeAt: timer.Set, fired: timer.C})
}

// A clock is package boottime's clock with one timer, or a test's replacement for them.
type clock struct {
	now    func() time.Duration
	wakeAt func(time.Duration)
	fired  <-chan struct{}
}

func (w Watch) await(ctx context.Context, first Reading, clock clock) (Reading, error) {
	c := newCountdown(first, w.Lead)
	answers, isAsking := make(chan func(), 1), false
	for {
		wakeAt, isDue, isOver := c.advance(clock.now())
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

		clock.wakeAt(wakeAt)
		select {
		case apply := <-answers:
			apply()
			isAsking = false
		case <-clock.fired:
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

// maxExtensions limits how many times Await extends its wait for a renewal. An extension gives the
// daemon time to reply after this process has been stopped or delayed.
const maxExtensions = 3

func newCountdown(first Reading, lead func(Reading) time.Duration) *countdown {
	return &countdown{lead: lead, last: first, nextPollAt: first.PolledAt + first.SessionTTL/pollDivisor}
}

// update records a reading if it extends the deadline. A reading can underestimate the deadline,
// for example if the daemon is slow to reply, so the later of two deadlines wins.
func (c *countdown) update(r Reading) {
	if r.Deadline > c.last.Deadline || c.last.Deadline == boottime.Never {
		c.last, c.extensions = r, 0
	}
}

// advance decides what Await must do at the given time:
//
//   - wakeAt is the time of the next call to advance.
//   - isDue is true if Await should poll the lease.
//   - isOver is true if Await should stop waiting for a renewal.
func (c *countdown) advance(now time.Duration) (wakeAt time.Duration, isDue, isOver bool) {
	interval := c.last.SessionTTL / pollDivisor
	tick := c.last.SessionTTL / fastPollDivisor
	end := c.last.Deadline - c.lead(c.last)

	isDue = now >= c.nextPollAt
	if isDue {
		late := now - c.nextPollAt
		mayExtendOnce := c.extensions == 0 && late > tick
		mayExtendRepeatedly := c.extensions < maxExtensions && late > interval
		mayExtend := mayExtendOnce || mayExtendRepeatedly
		if until := now + c.extraWait(now, late); mayExtend && until > end {
			c.extendedUntil = until
			c.extensions++
		}
		c.nextPollAt = now + min(interval, max((end-now)/2, tick))
	}

	end = max(end, c.extendedUntil)
	return min(c.nextPollAt, end), isDue, now >= end
}

// extraWait returns how much longer to wait for the daemon's reply after this process has woken up
// late. The result is the length of the delay, but at most a tenth of the session TTL. If the lease
// has not expired yet, the holder can still stop in time, so the wait is shortened to preserve that
// chance.
func (c *countdown) extraWait(now, late time.Duration) time.Duration {
	patience, margin := min(late, c.last.SessionTTL/pollDivisor), c.last.SessionTTL/marginDivisor
	if now-margin < c.last.Deadline {
		return min(patience, max(c.last.Deadline-now, margin/2))
	}
	return patience
}
