package table

import "github.com/lockfs/lockfs/lockd/queue"

// When a session ends without leaving, the value of every resource becomes invalid that its host
// has in PW or EX: as far as the cluster knows, a process may have been about to write it. So a
// host does not keep these modes for long without a process that uses them. It lowers the host lock
// to PR, which serves the next readers from the cache, or to CW for a directory, which serves
// requests below it. A lock that is used again and again is never lowered.
//
// This does not help in the last seconds before a crash. A value still becomes invalid if its
// writer closed it within Config.UnusedWriteTimeout, plus one or two ticks, before the end of the
// session. It also becomes invalid if a process here waits for PW or EX while the host has that
// mode.

// Any other mode above the one in use is lowered to that one after Config.IdleTimeout. Otherwise a
// lasting NL would keep the mode of a lock that was released long ago, which blocks other hosts for
// a session if this one fails.

// The table checks for unused modes loweringsPerTimeout times in Config.UnusedWriteTimeout. That is
// rare, so that a busy host lowers many locks in few entries. One Tick makes at most
// lowerChecksPerTick checks, since other inputs wait for it.
const (
	loweringsPerTimeout = 3
	lowerChecksPerTick  = 4096
)

// noteUnusedMode records a host lock whose mode may be unused from here on. It is on the hot path
// and leaves the lowering to lowerUnusedModes.
func (t *Table) noteUnusedMode(r *resource) {
	if !r.host.inUnusedModes && r.hasUnusedMode() {
		r.host.inUnusedModes, r.host.lastModeUse = true, t.now
		t.unusedModes = append(t.unusedModes, r)
	}
}

// hasUnusedMode reports whether the host lock is stronger than needed, and the idle list does not
// lower it in time.
func (r *resource) hasUnusedMode() bool {
	use, has := r.q.GroupMode(), r.host.effectiveMode()
	return !use.Covers(has) && (use != queue.None || has.Writes())
}

// noteModeUse records that a process has used a resource in a mode until this time.
func (t *Table) noteModeUse(r *resource, mode queue.Mode) {
	if mode == r.host.mode || mode.Writes() {
		r.host.lastModeUse = t.now
	}
}

// lowerUnusedModes lowers the host locks whose mode has been unused for long enough.
// Each Tick lowers a part of them, and none while minReleasesAtOnce commands have no answer.
func (t *Table) lowerUnusedModes() {
	if t.lowerChecksLeft == 0 && t.now >= t.nextLowering {
		t.lowerChecksLeft, t.nextLowering = len(t.unusedModes), t.now+int64(t.cfg.UnusedWriteTimeout)/loweringsPerTimeout
	}
	room := minReleasesAtOnce - len(t.unanswered)
	for n := 0; n < lowerChecksPerTick && t.lowerChecksLeft > 0 && room > 0; n++ {
		r := t.unusedModes[0]
		t.unusedModes[0] = nil
		t.unusedModes = t.unusedModes[1:]
		t.lowerChecksLeft--
		keep, timeout := r.q.GroupMode(), t.cfg.IdleTimeout
		if r.host.effectiveMode().Writes() && !keep.Writes() {
			keep, timeout = r.modeWithoutWrites(keep), t.cfg.UnusedWriteTimeout
		}
		switch {
		case r.isRemoved || !r.hasUnusedMode():
			r.host.inUnusedModes = false // recorded again when that changes
		case t.now-r.host.lastModeUse < int64(timeout) || r.adoptions > 0 || r.isHostLockChanging():
			t.unusedModes = append(t.unusedModes, r)
		default:
			r.host.inUnusedModes = false
			t.proposeLower(r, keep)
			t.noteUnusedMode(r)
			room--
		}
	}
}

// isHostLockChanging reports whether the host lock is about to change for another reason, or a
// local request waits for it.
func (r *resource) isHostLockChanging() bool {
	return r.host.raiseMode != queue.None || r.host.pendingLowers > 0 || r.pins > 0 || r.recall.mode != queue.None ||
		len(r.recall.tries()) > 0 || r.q.WaiterCount() > 0
}

// modeWithoutWrites returns the mode below PW that covers use and serves most of the likely
// requests.
func (r *resource) modeWithoutWrites(use queue.Mode) queue.Mode {
	first, second := queue.PR, queue.CW
	if r.firstChild != nil {
		first, second = second, first
	}
	if first.Covers(use) {
		return first
	}
	return second
}
