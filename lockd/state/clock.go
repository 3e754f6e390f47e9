package state

import (
	"math"
	"time"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// The state has a clock for expiring orphan locks that have a duration, and away members. It never
// runs ahead of real time.
//
// The leader advances it with a command that says "the clock read From, and I applied that reading
// By ago". The state adds By only if the clock still reads From. Each advance therefore covers an
// interval of real time that starts after the previous advance was committed, and no interval is
// counted twice, however late a former leader's entry arrives. Comparing the timestamps of
// successive entries would not guarantee that.
//
// An advance may include time from before a lock became an orphan. The first advance therefore only
// starts the lock's countdown, and later ones run it down. Elections and downtime can delay an
// expiry, but nothing can make it early.

const (
	// maxClock caps the clock so that adding a lock's lifetime cannot overflow.
	maxClock time.Duration = math.MaxInt64 / 2
	// A keyed lock's lifetime is extended by 1/clockDriftDivisor (2.5%) to allow for clock drift
	// between hosts.
	clockDriftDivisor = 40
)

// Clock returns the current reading of the state's clock, which times the expiry of orphan locks.
func (v *View) Clock() time.Duration { return v.clock }

// NextExpiry returns the earliest expiry time of any orphan lock or away member, on the state's
// clock. If nothing expires, ok is false.
//
// The time is 0 if some countdown has not started yet. The leader then advances the clock promptly,
// which starts the countdown.
func (v *View) NextExpiry() (end time.Duration, ok bool) {
	end, ok = v.members.nextExpiry()
	if p, hasLock := v.orphans.byExpiry.Min(); hasLock && (!ok || p.Options.expiresAt < end) {
		return p.Options.expiresAt, true
	}
	return end, ok
}

// ExpiryOf estimates the wall-clock time at which a lock expires. It returns the zero time if the
// lock has no duration, or is a keyed lock that a process still holds.
func (v *View) ExpiryOf(p *PersistentLock, now time.Time) time.Time {
	switch t := p.Options; {
	case t == nil || t.Duration == 0:
		return time.Time{}
	case t.Key != 0 && !p.IsOrphan():
		return time.Time{}
	case t.expiresAt == 0:
		return now.Add(t.orphanLifetime())
	default:
		return time.Unix(0, v.clockSetAt).Add(t.expiresAt - v.clock)
	}
}

// isTimed reports whether p is an orphan lock with a duration, and will therefore expire.
func (p *PersistentLock) isTimed() bool {
	return p.IsOrphan() && p.Options != nil && p.Options.Duration > 0
}

// orphanLifetime returns how long a lock lasts once it is an orphan. For a hold, this is
// t.Duration.
//
// A keyed lock lasts one session TTL longer, plus a margin for clock drift. Its holder may run for
// t.Duration after the lease expires, and a daemon that shuts down can orphan the lock almost a
// full TTL before then.
func (t *HoldOptions) orphanLifetime() time.Duration {
	if t.Key == 0 {
		return t.Duration
	}
	span := t.Duration + t.sessionTTL
	return span + span/clockDriftDivisor
}

// advanceClock advances the state's clock, starts the countdown of new orphan locks, and removes
// the expired ones. If the entry runs out of steps, the remaining locks are left for the next
// AdvanceClock command.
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

		if p.Key() != 0 && p.Mode.Writes() { // the holder may have left its update half done
			s.markInvalid(p.Ino, 0)
		}
		s.spendSteps(stepChange * int(1+v.depth(p.Ino)))
		s.emit(Change{Kind: OrphanLockExpired, Ino: p.Ino, Mode: p.Mode, Token: p.Token, Host: p.Host, PID: p.PID, Name: p.Comm})
		s.removeOrphanLock(p)
	}
	s.expireAwayMembers()
}

// resetKeyedLockExpiry restarts the countdown of every keyed lock after a restore. A process could
// have adopted an orphan lock after the snapshot was taken. With the saved expiry time, the lock
// could expire while that process is still running.
func (s *State) resetKeyedLockExpiry() {
	for p := range s.View().AllPersistentLocks() {
		if p.Key() != 0 {
			s.replaceHoldOptions(p, p.Options.forSession(0))
		}
	}
}
