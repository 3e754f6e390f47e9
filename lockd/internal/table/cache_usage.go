package table

import (
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
)

// cacheUsage says for each mode when and how often the processes of this host have used a resource in
// it, as a lock or as an intent. It decides how long that mode stays cached, see unused_modes.go.
//
// A resource stays in the idle list without a host lock until Config.IdleTimeout, so its usage also
// grows by uses that are seconds apart.
type cacheUsage [queue.EX]modeUsage

// modeUsage is the usage of one mode; 0: none. It is packed, since each resource has six. Its time
// is in ms and wraps after three days. So a very old use can look recent for some seconds, which
// only delays a release.
type modeUsage uint32

const (
	// uses are counted up to this number; two may still be the work of one script
	frequentUseCount modeUsage = 3
	useCountMask     modeUsage = 3 // the bits of that count
	valueWritten     modeUsage = 4 // a process has committed a value under a lock in this mode
	hasTimeBit       modeUsage = 8 // the bits from timeShift on have the time of the last use
	timeShift                  = 4
)

// packTime returns a time as in modeUsage.
func packTime(ns int64) modeUsage {
	return modeUsage(ns/int64(time.Millisecond))<<timeShift | hasTimeBit
}

// age returns the time since the last use. It is longer than any timeout if there was none.
func (m modeUsage) age(now int64) time.Duration {
	if m&hasTimeBit == 0 {
		return 1 << 62
	}
	return time.Duration((packTime(now)-m&^(useCountMask|valueWritten))>>timeShift) * time.Millisecond
}

func (m modeUsage) isFrequent() bool { return m&useCountMask == frequentUseCount }

// forMode returns the usage of a mode from NL to EX.
func (u *cacheUsage) forMode(mode queue.Mode) *modeUsage { return &u[mode-queue.NL] }

// age returns the time since the last use of any mode.
func (u *cacheUsage) age(now int64) time.Duration {
	age := u[0].age(now)
	for _, m := range u[1:] {
		age = min(age, m.age(now))
	}
	return age
}

// count returns the number of uses that are counted for a mode and those after it.
func (u *cacheUsage) count(from queue.Mode) (n int) {
	for mode := from; mode <= queue.EX; mode++ {
		n += int(*u.forMode(mode) & useCountMask)
	}
	return n
}

// isWrittenOnce reports whether the only use above NL has committed a value. The next process that
// wants such a resource is likely on another host.
func (u *cacheUsage) isWrittenOnce() bool {
	return (*u.forMode(queue.PW)|*u.forMode(queue.EX))&valueWritten != 0 && u.count(queue.CR) == 1
}

// noteNeed records that a mode of r was needed from the time since until now. The count of its uses
// begins again after a pause of Config.IdleTimeout.
func (t *Table) noteNeed(r *resource, mode queue.Mode, since int64) {
	m := r.usage.forMode(mode)
	if m.age(t.now)-time.Duration(t.now-since) >= t.cfg.IdleTimeout {
		*m = 0
	}
	*m = packTime(t.now) | *m&(useCountMask|valueWritten)
}

// countUse records the end of a lock or intent that was granted at the time since.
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
			t.noteNeed(l.resource, l.Mode, l.Since) // else the release could begin a new count
			*l.resource.usage.forMode(l.Mode) |= valueWritten
		}
		break // a writer has only readers in CR beside it
	}
}

// applyGrantElsewhere records that another host was granted a node. The uses of the modes that
// conflict with that grant are counted anew.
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
