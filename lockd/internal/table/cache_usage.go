package table

import (
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
)

// cacheUsage records how recently and how often local processes have used each mode of a resource.
// Both locks and intents count as uses. The record determines how long each mode stays cached; see
// unused_modes.go.
//
// The table keeps an unused resource's record for Config.IdleTimeout, even if the host lock is
// released earlier. Uses that are seconds apart therefore still add up.
type cacheUsage [queue.EX]modeUsage

// modeUsage packs the use count, flags and time of last use of one mode into 32 bits, because every
// resource stores six of them. Zero means never used. The time is in milliseconds and wraps after
// three days, so a very old use can look recent for a few seconds, which only delays a release.
type modeUsage uint32

const (
	// frequentUseCount is the number of uses that makes a mode count as frequently used. The
	// counter stops at this value. Two would be too few, because a single run of a script may take
	// a lock twice.
	frequentUseCount modeUsage = 3
	useCountMask     modeUsage = 3 // the bits that hold the use count
	valueWritten     modeUsage = 4 // a process has committed a value under a lock in this mode
	hasTimeBit       modeUsage = 8 // the bits from timeShift up hold the time of the last use
	timeShift                  = 4
)

// packTime returns a modeUsage that has the given time of last use, in nanoseconds, and a use count
// of zero.
func packTime(ns int64) modeUsage {
	return modeUsage(ns/int64(time.Millisecond))<<timeShift | hasTimeBit
}

// age returns the time since the last use, or a duration longer than any timeout if there was none.
func (m modeUsage) age(now int64) time.Duration {
	if m&hasTimeBit == 0 {
		return 1 << 62
	}
	return time.Duration((packTime(now)-m&^(useCountMask|valueWritten))>>timeShift) * time.Millisecond
}

func (m modeUsage) isFrequent() bool { return m&useCountMask == frequentUseCount }

// forMode returns the entry for mode, which must not be None.
func (u *cacheUsage) forMode(mode queue.Mode) *modeUsage { return &u[mode-queue.NL] }

// age returns the time since the last use of any mode.
func (u *cacheUsage) age(now int64) time.Duration {
	age := u[0].age(now)
	for _, m := range u[1:] {
		age = min(age, m.age(now))
	}
	return age
}

// count returns how many times the resource was used, summed over all modes from the given one
// through EX.
func (u *cacheUsage) count(from queue.Mode) (n int) {
	for mode := from; mode <= queue.EX; mode++ {
		n += int(*u.forMode(mode) & useCountMask)
	}
	return n
}

// isWrittenOnce reports whether the resource was used exactly once in a mode above NL, and that use
// committed a value. Such a lock is not worth caching, because the value was probably written for
// another host to read.
func (u *cacheUsage) isWrittenOnce() bool {
	return (*u.forMode(queue.PW)|*u.forMode(queue.EX))&valueWritten != 0 && u.count(queue.CR) == 1
}

// noteNeed records that r was in use in the given mode until the current time, without incrementing
// the use count. The since parameter is the time at which this use started. The count is reset if
// the mode had been idle for Config.IdleTimeout before that.
func (t *Table) noteNeed(r *resource, mode queue.Mode, since int64) {
	m := r.usage.forMode(mode)
	if m.age(t.now)-time.Duration(t.now-since) >= t.cfg.IdleTimeout {
		*m = 0
	}
	*m = packTime(t.now) | *m&(useCountMask|valueWritten)
}

// countUse records the release of a lock or intent on r. Modes that are used often stay cached
// longer. The since parameter is the time at which the lock or intent was acquired.
func (t *Table) countUse(r *resource, mode queue.Mode, since int64) {
	t.noteNeed(r, mode, since)
	if m := r.usage.forMode(mode); !m.isFrequent() {
		*m++
	}
}

// applyOwnCommit records that this host has committed the value of a node.
func (t *Table) applyOwnCommit(ino uint64) {
	for l := range t.ConflictingLocks(ino, queue.PR) {
		if l.Mode.Writes() {
			t.noteNeed(l.resource, l.Mode, l.Since) // otherwise the release could reset the usage
			*l.resource.usage.forMode(l.Mode) |= valueWritten
		}
		break // only CR readers can coexist with a writer
	}
}

// applyGrantElsewhere records that another host was granted a lock on ino, and resets the use
// counts of the modes that conflict with that grant.
func (t *Table) applyGrantElsewhere(ino uint64, granted queue.Mode) {
	r := t.resources[ino]
	if r == nil {
		return
	}
	r.recall.usedElsewhere = true
	for mode := queue.CR; mode <= queue.EX; mode++ {
		if !queue.Compatible(mode, granted) {
			*r.usage.forMode(mode) &^= useCountMask | valueWritten
		}
	}
}
