package expiry

import (
	"math"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// The pauses between two steps of the state's clock. Each step loses the time that its commit
// takes, so there are few of them. A restart of all hosts loses the time since the last one.
const (
	minStepPause = int64(200 * time.Millisecond)
	maxStepPause = int64(time.Minute)
)

// stateClock decides when the leader advances the clock of the state (lockd/state/clock.go). Every
// host follows that clock, so a change of leader loses no time.
type stateClock struct {
	value      time.Duration
	appliedAt  int64 // when this host first saw the value
	nextExpiry time.Duration
	hasExpiry  bool  // an orphan lock has a time
	lastStep   int64 // when this host last proposed a step
}

// ExportClock returns the state's clock, and when this host first saw that value.
func (t *Tracker) ExportClock() (value time.Duration, at int64) {
	return t.stateClock.value, t.stateClock.appliedAt
}

// ImportClock gives a new tracker the results of ClockSeen from the daemon that it replaces.
// Without them, the time since the last step would not count, and every hold would last that much
// longer.
func (t *Tracker) ImportClock(value time.Duration, at int64) {
	t.stateClock.value, t.stateClock.appliedAt = value, at
}

func (c *stateClock) observe(now int64, view *state.View) {
	if view.Clock() != c.value {
		c.value, c.appliedAt = view.Clock(), now
	}
	c.nextExpiry, c.hasExpiry = view.NextLockExpiry()
}

// stepDue returns the time of the next step, or MaxInt64 if none is needed.
func (c *stateClock) stepDue() int64 {
	if !c.hasExpiry {
		return math.MaxInt64
	}
	end := c.appliedAt + int64(c.nextExpiry-c.value)
	return min(max(end, c.lastStep+minStepPause), c.lastStep+maxStepPause)
}

func (c *stateClock) step(now, wall int64) *statepb.Command {
	c.lastStep = now
	op := &statepb.AdvanceClock{From: int64(c.value), By: max(now-c.appliedAt, 1)}
	return &statepb.Command{TimeUnixNs: wall, Op: &statepb.Command_AdvanceClock{AdvanceClock: op}}
}
