// This file decides which holders must stop when they lose their lock. Package holders terminates
// them. The holder is notified immediately, but a substitute (a lock without a descriptor) keeps
// excluding others until the holder is dead.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/internal/holders"
)

// NoticeGrace is a special grace period. Its holder makes no promise to stop, and only wants to hear
// of a revocation or a shutdown before the next holder starts. The packages use it for ordinary locks.
const NoticeGrace = holders.NoticeGrace

// noticeTime is how long the next holder waits for a holder with NoticeGrace. A revocation may wait
// for that too, so it must fit into revokeTimeout.
const noticeTime = revokeTimeout / 2

// leaderNoticeTime lets a leader hear of its loss, and then use the 2 seconds that the packages give
// it to stop. It is no longer, because a leader that hangs delays its successor by all of it.
const leaderNoticeTime = noticeTime + 2*time.Second

// SetGrace sets a grace period: the holder promises to stop working and close its descriptor within
// that time after losing the lock. If the lock is revoked, it is not granted to anyone else until
// the descriptor is closed or one session TTL has passed. SetGrace may be called while the request
// is still waiting. Releasing the lock, or passing 0, clears the setting.
func (h *Host) SetGrace(l *Lock, grace time.Duration) error {
	return h.setGrace(l, grace, false)
}

// SetLeaderNotice is like SetGrace with NoticeGrace, but the next holder waits long enough for a
// leader to stop; see leaderNoticeTime. A promise to stop would not do for a leader with a TTL,
// because a leader that hangs would then delay its successor after the TTL has expired.
func (h *Host) SetLeaderNotice(l *Lock) error { return h.setGrace(l, NoticeGrace, true) }

func (h *Host) setGrace(l *Lock, grace time.Duration, isLeader bool) error {
	h.lockAndUpdateTime()
	defer h.unlock()
	if l.lost.Load() {
		return ErrLost
	}
	wasAsked := l.yieldsToDrain()
	l.ensureRare().grace = grace
	l.rare.isLeader = isLeader
	if l.hasPromisedToStop() {
		l.SetUse(fencetable.Promised)
	} else {
		l.ClearUse(fencetable.Promised)
	}
	if !wasAsked {
		h.askToYield(l) // a drain may have begun since the grant
	}
	return nil
}

// startTermination returns a new Termination for l's holder. If l is still held in the table, a
// substitute takes its place until the termination is complete.
func (h *Host) startTermination(l *Lock) *holders.Termination {
	var id uint64
	if l.ensureRare().fencedHolder != nil {
		id = l.rare.fencedHolder.ID
	}
	if !l.entry.IsHeld() {
		return h.holders.NewTermination(l.entry.Ino, id, l.rare.grace, func() {})
	}

	substitute := l.newSubstitute()
	substitute.lost.Store(true)
	substitute.ensureRare().termination = h.holders.NewTermination(l.entry.Ino, id, l.rare.grace, func() {
		h.releaseOrOrphan(substitute)
		h.clearLock(substitute)
	})
	if l.isLeader() {
		substitute.termination().SetNoticeTime(leaderNoticeTime)
	}
	h.table.Substitute(&l.entry, &substitute.entry)
	h.reporter.addLock(substitute)
	return substitute.termination()
}

// revokeIfInGracePeriod treats the close of a fenced lock as a revocation if the lease is about to
// expire. It applies only to holders that have promised to stop on their own (see SetGrace), as
// `lockfs run` does. Such a holder closes its descriptor when the lease runs low. A normal release
// would leave its other processes running.
func (h *Host) revokeIfInGracePeriod(l *Lock, ino uint64, rangeOwners []uint64) {
	h.mu.AssertHeld()
	const why = "the session was not renewed in time"
	ttl := h.SessionTTL()
	if !l.hasPromisedToStop() || !h.View().IsFenced(ino) {
		return
	}
	isLeaseLow := h.LeaseLeft() <= min(l.rare.grace, ttl/5)+ttl/20
	if !isLeaseLow {
		return
	}

	h.updateTime()
	for _, owner := range rangeOwners {
		h.holders.RevokeRanges(holders.RangeOwner{Ino: ino, Owner: owner}, why, false)
	}
	if l.fencedHolder() != nil {
		h.revokeLock(l, why)
	}
}

// RevokeUnclosed handles a descriptor that was still open when its mount went away. Call it before
// Release.
//
// If the holder is fenced or has promised to stop on its own (see SetGrace), RevokeUnclosed revokes
// its lock and byte ranges. They are reported as lost, but keep excluding others until the holder
// is dead. Any other PW or EX lock is revoked too, so that its value is marked invalid.
func (h *Host) RevokeUnclosed(l *Lock, ino uint64, rangeOwners []uint64) {
	const why = "its mount has ended"
	h.lockAndUpdateTime()
	defer h.unlock()
	for _, owner := range rangeOwners {
		h.holders.RevokeUnclosedRanges(holders.RangeOwner{Ino: ino, Owner: owner}, why, l.isOrWillBeTerminated())
	}
	if l.isTerminatedOnLoss() || l.needsNoticeTime() || l.Mode().Writes() || l.records.IsGuarded() {
		h.revokeFromRunningHolder(l, why)
	}
	h.holders.Disconnect(&l.records)
	if l.termination() != nil {
		// The Release that follows does not mean that the holder has stopped.
		l.rare.termination = nil
	}
}
