package table

import (
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A cached mode blocks other hosts for a whole session if this one fails. So each mode stays cached
// only for a time after its own last use, whatever happens in other modes meanwhile:
//
//	uses of the mode      it stays cached for
//	less than oftenUsed   Config.ShortIdleTimeout
//	more                  Config.IdleTimeout; PW and EX for Config.UnusedWriteTimeout
//
// The host lock is lowered to the weakest mode that covers all modes that are in use or cached.
//
// PW and EX have a shorter time because of values. When a session ends without leaving, the value
// of every resource becomes invalid that its host has in PW or EX: as far as the cluster knows, a
// process may have been about to write it. So a value becomes invalid even if its writer closed it
// shortly before, or if a process here waits for PW or EX while the host has that mode.

// The table checks for unused modes loweringsPerTimeout times in the shortest of these times. That
// is rare, so that a busy host lowers many locks in few entries. One Tick makes at most
// lowerChecksPerTick checks, since other inputs wait for it.
const (
	loweringsPerTimeout = 4
	lowerChecksPerTick  = 4096
)

// noteUnusedMode records a host lock whose mode may be unused from here on. It is on the hot path
// and leaves the lowering to lowerUnusedModes.
func (t *Table) noteUnusedMode(r *resource) {
	t.lastModeChange = t.now
	if !r.host.inUnusedModes && r.hasUnusedMode() {
		r.host.inUnusedModes = true
		t.unusedModes = append(t.unusedModes, r)
	}
}

// hasUnusedMode reports whether the host lock is stronger than the mode in use.
func (r *resource) hasUnusedMode() bool { return !r.q.GroupMode().Covers(r.host.effectiveMode()) }

// isLoweringDueSoon reports whether a check is under way, or a rarely used mode may still be cached.
func (t *Table) isLoweringDueSoon() bool {
	return t.lowerChecksLeft > 0 || len(t.unusedModes) > 0 && t.lastLowering-t.lastModeChange < int64(t.cfg.ShortIdleTimeout)
}

// lowerUnusedModes lowers the host locks whose mode has been unused for long enough.
// Each Tick lowers a part of them, and none while minReleasesAtOnce commands have no answer.
func (t *Table) lowerUnusedModes() {
	period := max(int64(min(t.cfg.ShortIdleTimeout, t.cfg.UnusedWriteTimeout))/loweringsPerTimeout, 1)
	if t.lowerChecksLeft == 0 && t.now/period > t.lastLowering/period {
		t.lowerChecksLeft, t.lastLowering = len(t.unusedModes), t.now
	}
	room := minReleaseBatch - len(t.pendingCommands)
	for n := 0; n < lowerChecksPerTick && t.lowerChecksLeft > 0 && room > 0; n++ {
		r := t.unusedModes[0]
		t.unusedModes[0] = nil
		t.unusedModes = t.unusedModes[1:]
		t.lowerChecksLeft--
		if keep := t.modeToKeep(r); !r.isRemoved && keep != r.host.effectiveMode() && !r.isHostLockChanging() {
			t.proposeLower(r, keep)
			t.markDirty(r)
			room--
		}
		r.host.inUnusedModes = !r.isRemoved && r.hasUnusedMode()
		if r.host.inUnusedModes {
			t.unusedModes = append(t.unusedModes, r)
		}
	}
}

// modeToKeep returns the join of the modes of r that are in use or stay cached.
func (t *Table) modeToKeep(r *resource) queue.Mode {
	keep, has := r.q.GroupMode(), r.host.effectiveMode()
	for mode := queue.EX; mode >= queue.NL && keep != has; mode-- {
		m, joined := *r.usage.forMode(mode), queue.Join(keep, mode)
		if has.Covers(mode) && m.age(t.now) < t.cacheTime(r, m, joined) {
			keep = joined
		}
	}
	return keep
}

// cacheTime returns for how long a usage justifies a host lock in a mode.
func (t *Table) cacheTime(r *resource, m modeUsage, hostMode queue.Mode) time.Duration {
	d := t.cfg.IdleTimeout
	if !m.isFrequent() || r.isIdle && t.isUncacheable(r) {
		d = min(d, t.cfg.ShortIdleTimeout)
	}
	if hostMode.Writes() { // also the join of CW and PR
		d = min(d, t.cfg.UnusedWriteTimeout)
	}
	return d
}

// isHostLockChanging reports whether the host lock is about to change for another reason, or a
// local request waits for it.
func (r *resource) isHostLockChanging() bool {
	return r.host.raiseMode != queue.None || r.host.pendingLowers > 0 || r.pins > 0 || r.adoptions > 0 ||
		len(r.recall.tryLocks()) > 0 || r.q.WaiterCount() > 0
}
