package state

import (
	"math"
	"time"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// The state's clock times the orphan locks that have a time. It never runs ahead of real time.
//
// The leader advances it with a command that says "the clock stood at From, and I applied that By
// ago". The state adds By only if the clock still stands at From. So each step covers a stretch of
// real time that begins after the commit of the step before, and no stretch counts twice, however
// late the entry of a former leader arrives. Timestamps of successive entries would not ensure that.
//
// A step may cover time from before a lock became an orphan. Therefore the first step only starts
// the lock's time, and the following ones use it up. Elections and downtime can delay an expiry, but
// nothing can hasten it.

const (
	// maxClock leaves room to add the time of a lock.
	maxClock time.Duration = math.MaxInt64 / 2
	// clockDriftDivisor is the part of a keyed lock's time that is added for clocks of different rates.
	clockDriftDivisor = 40
)

// Clock returns the time of the state's clock.
func (v *View) Clock() time.Duration { return v.clock }

// NextLockExpiry returns the time of the state's clock at which the next orphan lock expires, or 0 if
// the time of one has yet to start. ok is false if no orphan lock has a time.
func (v *View) NextLockExpiry() (end time.Duration, ok bool) {
	if p, ok := v.orphans.byExpiry.Min(); ok {
		return p.Options.expiresAt, true
	}
	return 0, false
}

// ExpiryOf estimates the time of day at which a lock expires. It returns the zero time if the lock has
// no time, or if it has a key and a process.
func (v *View) ExpiryOf(p *PersistentLock, now time.Time) time.Time {
	switch t := p.Options; {
	case t == nil || t.Duration == 0 || t.Key != 0 && !p.IsOrphan():
		return time.Time{}
	case t.expiresAt == 0:
		return now.Add(t.orphanLifetime())
	default:
		return time.Unix(0, v.clockSetAt).Add(t.expiresAt - v.clock)
	}
}

// isTimed reports whether the clock can end the lock.
func (p *PersistentLock) isTimed() bool {
	return p.IsOrphan() && p.Options != nil && p.Options.Duration > 0
}

// orphanLifetime returns how long an orphan lock lasts. The holder of a keyed lock works until Time after the
// end of its lease. That lease may have almost a whole session left when the lock becomes an
// orphan, because a stopping daemon ends its session early.
func (t *HoldOptions) orphanLifetime() time.Duration {
	if t.Key == 0 {
		return t.Duration
	}
	span := t.Duration + t.sessionTTL
	return span + span/clockDriftDivisor
}

// advanceClock makes one step, starts the times of new orphan locks, and ends the locks whose time
// is over. The locks for which the entry has no steps left wait for the next command.
func (s *State) advanceClock(op *statepb.AdvanceClock) {
	v := &s.cur
	if time.Duration(op.From) != v.clock || op.By <= 0 {
		return
	}
	v.clock, v.clockSetAt = v.clock+min(time.Duration(op.By), MaxHoldDuration, maxClock-v.clock), s.commandTime
	for p, ok := v.orphans.byExpiry.Min(); ok && p.Options.expiresAt <= v.clock && s.hasSteps(); p, ok = v.orphans.byExpiry.Min() {
		if t := *p.Options; t.expiresAt == 0 {
			t.expiresAt = v.clock + t.orphanLifetime()
			s.replaceHoldOptions(p, &t)
			continue
		}
		if p.Key() != 0 && p.Mode.Writes() { // its holder never finished
			s.markInvalid(p.Ino, 0)
		}
		s.spendSteps(stepChange * int(1+v.depth(p.Ino)))
		s.emit(Change{Kind: OrphanLockExpired, Ino: p.Ino, Mode: p.Mode, Token: p.Token, Host: p.Host, PID: p.PID, Name: p.Comm})
		s.removeOrphanLock(p)
	}
}

// resetKeyedLockExpiry gives all keyed locks their full time again. Their holders may have reclaimed
// them after the snapshot that is being restored.
func (s *State) resetKeyedLockExpiry() {
	for p := range s.View().AllPersistentLocks() {
		if p.Key() != 0 {
			s.replaceHoldOptions(p, p.Options.forSession(0))
		}
	}
}
