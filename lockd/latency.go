package lockd

import "time"

// LatencyBounds are the inclusive upper bounds of a Latency's buckets. One extra bucket counts
// longer durations.
var LatencyBounds = [...]time.Duration{
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond,
	10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second,
}

// Latency is a histogram of durations.
type Latency struct {
	Counts [len(LatencyBounds) + 1]uint64 // per bucket, not cumulative
	Sum    time.Duration
}

func (l *Latency) add(d time.Duration) {
	i := 0
	for i < len(LatencyBounds) && d > LatencyBounds[i] {
		i++
	}
	l.Counts[i]++
	l.Sum += d
}

// LockTimeBounds are the inclusive upper bounds of the buckets of LockTimes. One extra bucket counts
// longer durations.
var LockTimeBounds = [...]time.Duration{
	100 * time.Microsecond, time.Millisecond, 3 * time.Millisecond, 10 * time.Millisecond,
	30 * time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond,
	time.Second, 3 * time.Second, 10 * time.Second, 30 * time.Second,
	time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour, 6 * time.Hour, 24 * time.Hour,
}

// LockTimes is a histogram of how long locks were awaited or held.
type LockTimes struct {
	Counts [len(LockTimeBounds) + 1]uint64 // per bucket, not cumulative
	// With 100,000 locks held, a time.Duration would overflow after a day.
	nanoseconds float64
}

// Seconds returns the sum of all durations.
func (t *LockTimes) Seconds() float64 { return t.nanoseconds / float64(time.Second) }

func (t *LockTimes) add(nanoseconds int64) {
	i := 0
	for i < len(LockTimeBounds) && time.Duration(nanoseconds) > LockTimeBounds[i] {
		i++
	}
	t.Counts[i]++
	t.nanoseconds += float64(max(nanoseconds, 0))
}

// countGrantedWait records how long a queued request has waited. A conversion also ends the time for
// which the old mode was held.
func (c *Counters) countGrantedWait(w *waiter, now int64) {
	c.WaitTimes.add(now - w.report.since)
	if w.isConversion && w.heldSince != 0 {
		c.HoldTimes.add(now - w.heldSince)
	}
}
