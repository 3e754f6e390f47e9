// This file implements the host's operations on holds and keyed locks. The rules that govern them
// are in lockd/state/hold_options.go.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// SetHoldOptions turns a held lock into a hold or, if the options include a key, into a keyed lock.
// The lock keeps its token.
//
// Normally the lock must not be persistent yet. The exception is a hold, whose options can be
// replaced as long as the new ones have no key.
//
// SetHoldOptions returns ErrFenced if the options include a key and the lock is fenced. It can also
// return the same errors as Convert.
func (h *Host) SetHoldOptions(c *Call, l *Lock, terms *statepb.Terms) error {
	c.ParkOnce()
	h.lockAndUpdateTime()
	err := h.checkConversion(l, &Request{Mode: l.entry.Mode, Flags: queue.Persistent})
	switch {
	case err != nil:
	case (terms.Key != 0 && l.entry.IsPersistent()) || l.unclaimedGrant() != nil:
		err = ErrFlags
	case terms.Key != 0 && h.View().FenceOf(l.entry.Ino, l.entry.Mode) != state.NoFence:
		err = ErrFenced
	}
	if err != nil {
		h.unlock()
		return err
	}

	w := &waiter{done: make(chan struct{}), mode: l.entry.Mode, isConversion: true}
	if terms.Key == 0 {
		w.hold = newHoldEvent("taken", c.user(), state.ParseHoldLabel(string(terms.Note)))
		if l.entry.IsPersistent() {
			w.hold.Action = "changed"
		}
	}

	l.wait, l.async = w, false
	h.table.Persist(&l.entry, terms)
	h.unlock()
	return h.awaitRecord(w)
}

// CheckKey returns the record of the caller's keyed lock on ino, or ErrNoKey. The lock is
// guaranteed to last for leaseLeft plus the duration in its hold options. If the lock is not in
// this host's current session, for example because it is an orphan, leaseLeft is 0.
//
// CheckKey does not block if the local view contains the lock. Otherwise it does a linearizable
// read, in case the view is stale.
func (h *Host) CheckKey(c *Call, ino, key uint64) (p *state.PersistentLock, leaseLeft time.Duration, err error) {
	return h.persistent.checkKey(c, ino, key)
}

// recordOf returns the state's record of a local persistent lock, or nil.
func (h *Host) recordOf(l *Lock) *state.PersistentLock {
	h.mu.AssertHeld()
	if !l.entry.IsPersistent() {
		return nil
	}
	return h.View().PersistentLock(state.PersistentKey{Ino: l.entry.Ino, Session: h.session.id(), ID: uint64(l.entry.PersistentID())})
}

// DenyKeyedLocks makes all later CheckKey calls fail with ErrNoKey. The holders of keyed locks poll
// CheckKey, so they conclude that their locks are gone and stop working. Use DenyKeyedLocks on a
// host whose state has diverged from the cluster's, and allow KeyCheckTime before unmounting.
//
// A holder cannot poll while it is blocked waiting for a quorum, for example in Reclaim. The host
// therefore also gives up its locks and its session, and fails all pending and future commands.
func (h *Host) DenyKeyedLocks() {
	h.persistent.setDeniesKeys(true)
	h.mu.Lock()
	defer h.unlock()
	h.holders.NoteOtherCluster()
	h.session.beginClosing(shutdownReason)
	h.revokeAllLocks(shutdownReason) // first, because a lost session allows no grace period
	h.session.lose(shutdownReason)
	h.proposer.failAll(ErrClosed)
}

// SetQuarantined tells the host whether package cluster has stopped its proposals and renewals,
// because its state differs from the leader's. Ordinary locks then end with the lease. Keyed locks
// would outlast it, although the leader may not know them, so CheckKey fails during the quarantine.
func (h *Host) SetQuarantined(isQuarantined bool) {
	h.mu.Lock()
	defer h.unlock()
	if isQuarantined || !h.session.isClosing() { // DenyKeyedLocks is final
		h.persistent.setDeniesKeys(isQuarantined)
	}
}

// KeyCheckTime is long enough for every holder of a keyed lock to notice a revocation. Holders find
// out by polling CheckKey.
const KeyCheckTime = 2 * time.Second

// A HoldClaim selects which of the calling user's holds ReclaimHold adopts.
type HoldClaim struct {
	Ino           uint64
	Label         state.HoldLabel // the caller's label; its owner must match the hold's
	AllowsAnyHost bool            // also match holds that were taken on other hosts
	Flags         queue.Flags
}

// ReclaimHold adopts one of the caller's holds, preferring one taken on this host. The lock stays
// persistent. It returns ErrNoKey if there is no such hold, and otherwise the same errors as
// Reclaim.
func (h *Host) ReclaimHold(c *Call, l *Lock, claim HoldClaim) error {
	return h.persistent.reclaimHold(c, l, claim)
}

// Reclaim adopts a keyed lock returned by CheckKey. The lock stays persistent and keeps its token.
// Reclaim returns ErrBusy if a session still holds the lock, or during a lock delay.
func (h *Host) Reclaim(c *Call, l *Lock, p *state.PersistentLock, flags queue.Flags) error {
	return h.persistent.reclaim(c, l, p, Adoption{Request: Request{Flags: flags}})
}
