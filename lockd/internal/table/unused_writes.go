package table

import "github.com/lockfs/lockfs/lockd/queue"

// When a session ends without leaving, the value of every resource becomes invalid that its host has in PW or EX: as
// far as the cluster knows, a process may have been about to write it. So a host does not keep these modes for long
// without a process that uses them. It lowers the host lock to PR, which serves the next readers from the cache, or to
// CW for a directory, which serves requests below it. A lock that is used again and again is never lowered.
//
// This does not help in the last seconds before a crash. A value still becomes invalid if its
// writer closed it within Config.UnusedWriteTimeout, plus one or two ticks, before the end of the
// session. It also becomes invalid if a process here waits for PW or EX while the host has that
// mode.

// The table checks for unused writes loweringsPerTimeout times in Config.UnusedWriteTimeout. That is rare, so that a
// busy host lowers many locks in few entries. One Tick makes at most lowerChecksPerTick checks, since other inputs wait
// for it.
const (
	loweringsPerTimeout = 3
	lowerChecksPerTick  = 4096
)

// noteUnusedWrite records a host lock in PW or EX that may be unused from here on. It is on the hot path and leaves the
// check to lowerUnusedWrites.
func (t *Table) noteUnusedWrite(r *resource) {
	r.host.inUnusedWrites, r.host.lastWriteUse = true, t.now
	t.unusedWrites = append(t.unusedWrites, r)
}

// lowerUnusedWrites lowers host locks in PW or EX that no process has used in such a mode for
// Config.UnusedWriteTimeout. Each Tick lowers a part of them, and none while minReleasesAtOnce commands have no answer.
func (t *Table) lowerUnusedWrites() {
	if t.lowerChecksLeft == 0 && t.now >= t.nextLowering {
		t.lowerChecksLeft, t.nextLowering = len(t.unusedWrites), t.now+int64(t.cfg.UnusedWriteTimeout)/loweringsPerTimeout
	}
	room := minReleasesAtOnce - len(t.unanswered)
	for n := 0; n < lowerChecksPerTick && t.lowerChecksLeft > 0 && room > 0; n++ {
		r := t.unusedWrites[0]
		t.unusedWrites[0] = nil
		t.unusedWrites = t.unusedWrites[1:]
		t.lowerChecksLeft--
		use := r.q.GroupMode()
		switch {
		case r.isRemoved || use.Writes() || !r.host.effectiveMode().Writes():
			r.host.inUnusedWrites = false // recorded again when that changes
		case t.now-r.host.lastWriteUse < int64(t.cfg.UnusedWriteTimeout) || r.isHostLockChanging():
			t.unusedWrites = append(t.unusedWrites, r)
		default:
			r.host.inUnusedWrites = false
			t.proposeLower(r, r.modeWithoutWrites(use))
			room--
		}
	}
}

// isHostLockChanging reports whether the host lock is about to change for another reason, or a local request waits for
// it.
func (r *resource) isHostLockChanging() bool {
	return r.host.raiseMode != queue.None || r.host.pendingLowers > 0 || r.pins > 0 || r.recall.mode != queue.None ||
		len(r.recall.tries()) > 0 || r.q.WaiterCount() > 0
}

// modeWithoutWrites returns the mode below PW that covers use and serves most of the likely requests.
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
