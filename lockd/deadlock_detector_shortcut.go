// The state assumes that a process is waiting for all of its children. That can make a cycle look
// shorter than it is:
//
//	exec 9<>a                    the shell holds a
//	flock b cat a@pr 9<&- &      its background job holds b, and waits for a
//	cat b@pr                     its foreground command waits for b
//
// The job and the shell alone seem to form a cycle, which this file calls a shortcut. The shell is
// indeed stuck, but only because of the foreground command, whose wait is outside of that cycle.
// Confirming the shortcut would refuse the older request, and record half of the deadlock. The
// state's search is frozen, so the host steers it toward the whole cycle instead.

package lockd

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// wholeCycleTime is how long the hosts get to find and confirm the whole cycle behind a shortcut.
// A wait may be reported once more after ancestorInterval, which starts that process over.
const wholeCycleTime = ancestorInterval + 3*time.Second

// outsideWaits describes the waits that a check of a cycle's processes came across, although they
// are neither part of that cycle nor blocked by its locks.
type outsideWaits struct {
	exist       bool
	newestSince int64 // when the newest of them started
}

func (o *outsideWaits) add(t *waitReport) {
	o.exist = true
	o.newestSince = max(o.newestSince, t.since)
}

// shortcutDelay returns how long a shortcut must stay stuck before the host confirms it after all.
// That is the last resort for a whole cycle that the state cannot see, such as one through a pipe.
//
// If the rightful victim is outside of the shortcut, the delay also covers the time for which the
// hosts may hold back an uncertain cycle. Two shortcuts cannot both be delayed that long for each
// other, because only one of them has the newer wait.
func (d *deadlockDetector) shortcutDelay(part localCyclePart, outside outsideWaits) time.Duration {
	if outside.newestSince > part.newestSince {
		return wholeCycleTime + max(d.cfg.DeadlockWait, 0)
	}
	return wholeCycleTime
}

// hasWaitingAncestor reports whether a cycle leads through the lock of an ancestor that has a request
// of its own. /proc does not show that if the ancestor waits in poll(2), or has other threads.
//
// Such a cycle may be a shortcut too. The reply that the lock can be released would hide the cycle
// through the ancestor's request, which is a deadlock once it has outlasted Config.DeadlockWait.
func (d *deadlockDetector) hasWaitingAncestor(x *state.Suspicion, part localCyclePart) bool {
	v := d.View()
	if len(part.ancestorDescriptors) == 0 || len(v.Suspicions()) >= fewSuspicions {
		return false
	}
	for i, link := range x.Links {
		lock := v.Report(link.Blocker)
		next := v.Report(x.Links[(i+1)%len(x.Links)].Wait)
		if lock == nil || next == nil || lock.Session != d.session.loadID() {
			continue
		}
		if slices.Contains(next.HeldByParents, link.Blocker) && d.reporter.hasWaitOf(lock.Tgid) {
			return true
		}
	}
	return false
}

// retractReleasable withdraws this host's earlier reply that the only lock of a shortcut can be
// released. While that reply stands, the state ignores every cycle through the lock. A denial cannot
// be amended, so the host reports the wait again, which replaces the suspicion with a new one.
func (d *deadlockDetector) retractReleasable(x *state.Suspicion, firstSeen int64) {
	d.mu.AssertHeld()
	saysReleasable := func(r state.SuspicionReply) bool { return !r.Stuck && !r.Wrong }
	if len(x.Links) != 1 || !slices.ContainsFunc(x.Replies, saysReleasable) {
		return
	}
	if _, wait := d.reporter.find(x.Links[0].Wait); wait != nil {
		wait.isOutdated = true
		wait.shortcutFirstSeen = firstSeen
		d.reporter.reportNow()
	}
}

// takeFirstSeen returns when this host first saw the cycle of a new suspicion. That is now, unless
// the suspicion replaces a retracted one. Some shortcuts are recognized only once they are older
// than Config.DeadlockWait, so with a new age they would be denied and retracted forever.
func (d *deadlockDetector) takeFirstSeen(x *state.Suspicion) int64 {
	d.mu.AssertHeld()
	if len(x.Links) != 1 {
		return d.cfg.Now()
	}
	_, wait := d.reporter.find(x.Links[0].Wait)
	if wait == nil || wait.shortcutFirstSeen == 0 {
		return d.cfg.Now()
	}
	firstSeen := wait.shortcutFirstSeen
	wait.shortcutFirstSeen = 0
	return firstSeen
}
