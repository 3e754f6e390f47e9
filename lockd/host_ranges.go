// This file locks, unlocks and tests byte ranges, through rangeLocks.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/internal/holders"
	"github.com/lockfs/lockfs/lockd/state"
)

// LockRange locks a byte range and returns the session that holds it. If that session is lost, the
// lock is lost too. A request that is still waiting when the session is lost is retried in the next
// session.
//
// If wait is false, LockRange returns ErrBusy on a conflict and ErrNoQuorum on timeout. It can also
// return ErrInterrupted, ErrNoLocks, ErrCannotFence, or ErrDeadlock for a cycle of POSIX owners.
func (h *Host) LockRange(c *Call, ino uint64, r Range, wait bool) (session uint64, err error) {
	if err := h.ranges.checkFence(c, ino, r); err != nil {
		return 0, err
	}
	if err := h.ranges.awaitFormerOwner(c, holders.RangeOwner{Ino: ino, Owner: r.Owner}, wait); err != nil {
		return 0, err
	}
	for {
		switch session, err := h.ranges.lock(c, ino, r, wait); err {
		case nil:
			return session, h.ranges.fenceGrant(c, ino, r, session)
		case errSessionLost:
		default:
			return 0, err
		}
	}
}

// UnlockRange unlocks a byte range. Even if it returns ErrNoQuorum, the unlock stays queued and
// takes effect later.
func (h *Host) UnlockRange(c *Call, ino uint64, r Range) error {
	_, err := h.proposer.execute(c, unlockRangeCommand(ino, r), &pendingCommand{}, waitLimits{timeout: h.cfg.OpTimeout, staysQueued: true})
	return err
}

// DropRanges unlocks all of an owner's byte ranges on a file. It reports whether the owner held or
// was waiting for any. It only queues the unlock, which is applied before any later command from
// this host. DropRanges is cheap if there are no ranges and no pending commands.
//
// If the ranges are fenced, they stay locked until the guard has killed any processes that their
// holder left behind.
func (h *Host) DropRanges(ino, owner uint64) (has bool) {
	has = h.ranges.hasAny(ino, owner)
	h.mu.Lock()
	defer h.unlock()
	key := holders.RangeOwner{Ino: ino, Owner: owner}
	if !h.holders.ReleaseRanges(key) && (has || h.proposer.hasPending()) {
		h.ranges.unlockAll(key)
	}
	return has
}

// HasRanges reports whether an owner holds or awaits a byte range of a file in the current session.
// It does not block.
func (h *Host) HasRanges(ino, owner uint64) bool { return h.ranges.hasAny(ino, owner) }

// TestRange returns the first byte-range lock that conflicts with r, and the host that holds it. ok
// is false if there is none. An owner's own ranges never conflict.
func (h *Host) TestRange(ino uint64, r Range) (conflict state.Range, host string, ok bool) {
	v := h.View()
	conflict, ok = v.RangeConflict(ino, state.Range{
		Session: h.session.loadID(), Owner: r.Owner, Start: r.Start, End: r.End, Write: r.Write, PID: r.PID,
	})
	if !ok {
		return conflict, "", false
	}
	return conflict, v.HostOf(conflict.Session), true
}
