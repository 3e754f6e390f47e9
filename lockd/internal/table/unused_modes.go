package table

import (
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
)

// If this host fails, its cached modes block other hosts for a whole session TTL. Each mode
// therefore stays cached only for a limited time after its own last use, regardless of other modes:
//
//	uses of the mode              stays cached for
//	fewer than frequentUseCount   Config.ShortIdleTimeout
//	otherwise                     Config.IdleTimeout, or Config.UnusedWriteTimeout for PW and EX
//
// The host lock is lowered to the weakest mode that covers all modes that are in use or cached.
//
// PW and EX have a shorter timeout to protect values. When a session ends uncleanly, every resource
// that its host had in PW or EX has its value marked invalid, because for all the cluster knows, a
// process was about to write it. This happens even if the writer closed the file shortly before, or
// if a local process was only waiting for PW or EX while the host had that mode.

// The table periodically scans for host locks that are stronger than needed, and lowers them.
//
// loweringsPerTimeout is how many scans run during the shortest cache timeout. It is small so that
// each scan finds many locks, which a busy host can then lower in a few log entries.
//
// lowerChecksPerTick is the maximum number of host locks that one Tick checks. The table can do
// nothing else during a Tick.
const (
	loweringsPerTimeout = 4
	lowerChecksPerTick  = 4096
)

// noteUnusedMode adds r to Table.unusedModes if its host lock is stronger than the local locks
// need. This is a hot path, so the host lock is only lowered later, by lowerUnusedModes.
func (t *Table) noteUnusedMode(r *resource) {
	t.lastModeChange = t.now
	if !r.host.inUnusedModes && r.hasUnusedMode() {
		r.host.inUnusedModes = true
		t.unusedModes = append(t.unusedModes, r)
	}
}

// hasUnusedMode reports whether the host lock is stronger than the mode in use.
func (r *resource) hasUnusedMode() bool { return !r.q.GroupMode().Covers(r.host.effectiveMode()) }

// isLoweringDueSoon reports whether lowerUnusedModes may soon have a host lock to lower. That is
// the case during a scan. It is also the case if the last scan came too early for some unused mode
// to have reached Config.ShortIdleTimeout.
func (t *Table) isLoweringDueSoon() bool {
	if t.lowerChecksLeft > 0 {
		return true
	}
	wasScanTooEarly := t.lastLowering-t.lastModeChange < int64(t.cfg.ShortIdleTimeout)
	return len(t.unusedModes) > 0 && wasScanTooEarly
}

// lowerUnusedModes lowers the host locks whose mode has been unused for long enough. Each Tick
// handles one batch. The number of pending commands is limited, so that a flood of them cannot
// delay session renewals.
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

// modeToKeep returns the mode to which r's host lock can be lowered. It is the weakest mode that
// covers both the local locks and the recently used modes that should stay cached.
func (t *Table) modeToKeep(r *resource) queue.Mode {
	keep, has := t.modeInUse(r), r.host.effectiveMode()
	for mode := queue.EX; mode >= queue.NL && keep != has; mode-- {
		m, joined := *r.usage.forMode(mode), queue.Join(keep, mode)
		if has.Covers(mode) && m.age(t.now) < t.cacheTime(r, m, joined) {
			keep = joined
		}
	}
	return keep
}

// cacheTime returns how long a lock mode stays cached on r after its last use. m is that mode's
// usage history. hostMode is the mode that the host lock will have if caching continues.
func (t *Table) cacheTime(r *resource, m modeUsage, hostMode queue.Mode) time.Duration {
	d := t.cfg.IdleTimeout
	if !m.isFrequent() || (r.isIdle && t.isUncacheable(r)) {
		d = min(d, t.cfg.ShortIdleTimeout)
	}
	if hostMode.Writes() { // includes the join of CW and PR, which is PW
		d = min(d, t.cfg.UnusedWriteTimeout)
	}
	return d
}

// isHostLockChanging reports whether r's host lock is about to change, or a local request is
// waiting for r. In either case, lowerUnusedModes leaves the host lock alone.
func (r *resource) isHostLockChanging() bool {
	return r.host.raiseMode != queue.None || r.host.pendingLowers > 0 || r.pins > 0 || r.adoptions > 0 ||
		len(r.recall.tryLocks()) > 0 || r.q.WaiterCount() > 0
}
