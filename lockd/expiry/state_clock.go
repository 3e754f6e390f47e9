package expiry

import (
	"math"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Bounds on the interval between two AdvanceClock commands. The state's clock does not count the
// time that such a command takes to commit, so the commands should be rare. But if all hosts
// restart, the time since the last command is not counted either, so they must not be too rare.
const (
	minStepPause = int64(200 * time.Millisecond)
	maxStepPause = int64(time.Minute)
)

// stateClock decides when the leader advances the replicated state's clock (lockd/state/clock.go).
// Every host tracks that clock, so no time is lost when the leader changes.
type stateClock struct {
	value      time.Duration
	appliedAt  int64 // when this host first saw the value
	nextExpiry time.Duration
	hasExpiry  bool  // something has an expiry time
	lastStep   int64 // when this host last proposed AdvanceClock
}

// ExportClock returns the reading of the state's clock and the time at which this host first saw
// that reading, for use in a handover.
func (t *Tracker) ExportClock() (value time.Duration, at int64) {
	return t.stateClock.value, t.stateClock.appliedAt
}

// ImportClock restores the clock reading that the previous daemon saved with ExportClock. Otherwise
// a reload would lose the time since the clock last advanced, and every hold would last that much
// longer.
func (t *Tracker) ImportClock(value time.Duration, at int64) {
	t.stateClock.value, t.stateClock.appliedAt = value, at
}

func (c *stateClock) observe(now int64, view *state.View) {
	if view.Clock() != c.value {
		c.value, c.appliedAt = view.Clock(), now
	}
	c.nextExpiry, c.hasExpiry = view.NextExpiry()
}

// stepDue returns when the clock should next be advanced, or MaxInt64 if nothing depends on it.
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
