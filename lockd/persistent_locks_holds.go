// This file lets a caller reclaim its hold or keyed lock, and describes holds for the history.

package lockd

import (
	"context"
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

func (ps *persistentLocks) reclaimHold(c *Call, l *Lock, claim HoldClaim) error {
	for {
		p, err := ps.findHold(c, claim)
		if err != nil {
			return err
		}
		err = ps.reclaim(c, l, p, Adoption{Request: Request{Flags: claim.Flags}, label: claim.Label})
		// Parallel jobs with the same owner compete for the hold, so retry if we lost that race.
		if err != ErrBusy || !p.IsOrphan() || ps.View().PersistentLock(p.PersistentKey) != nil {
			return err
		}
	}
}

// findHold returns the caller's hold that matches the given HoldClaim. If the hold is not an orphan
// yet, findHold waits up to orphanWaitTimeout for it to become one. Its creator may have just
// closed the descriptor, and close(2) returns before the daemon handles the close.
func (ps *persistentLocks) findHold(c *Call, claim HoldClaim) (*state.PersistentLock, error) {
	ctx, cancel := context.WithTimeout(context.Background(), orphanWaitTimeout)
	defer cancel()
	if _, err := ps.host.Barrier(c); err != nil {
		return nil, err
	}

	var own *state.PersistentLock
	for v := range ps.watchViews(ctx) {
		own = ps.chooseHold(v, claim, c.user())
		if own == nil {
			return nil, ErrNoKey
		}
		if own.IsOrphan() {
			break
		}
	}
	return own, nil
}

// chooseHold returns the user's hold that matches a claim, or nil.
func (ps *persistentLocks) chooseHold(v *state.View, claim HoldClaim, uid uint32) (own *state.PersistentLock) {
	for p := range v.PersistentLocks(claim.Ino) {
		isCallers := p.IsHold() && p.UID == uid && p.Owner() == claim.Label.Owner
		isFallback := claim.AllowsAnyHost && own == nil
		if isCallers && (p.Host == ps.cfg.Name || isFallback) {
			own = p
		}
	}
	return own
}

func (ps *persistentLocks) reclaim(c *Call, l *Lock, p *state.PersistentLock, a Adoption) error {
	if !p.IsOrphan() {
		return ErrBusy
	}
	c.ParkOnce()
	a.Ino = p.Ino
	a.Mode = p.Mode
	a.Flags |= queue.Persistent
	err := ps.host.adoptLock(c, l, p, &a)
	if err == state.NotFound { // another process adopted it first, or it has just been removed
		return ErrBusy
	}
	return err
}

func newHoldEvent(action string, uid uint32, label state.HoldLabel) *notice.HoldEvent {
	return &notice.HoldEvent{Action: action, UID: uid, Owner: label.Owner, SudoUser: label.SudoUser}
}

func (ps *persistentLocks) checkKey(c *Call, ino, key uint64) (p *state.PersistentLock, leaseLeft time.Duration, err error) {
	if ps.isDenyingKeys() {
		return nil, 0, ErrNoKey
	}

	// Read the lease before the state. If the state then shows the lock in our session, the lock
	// cannot have become an orphan before the renewal that this lease is based on.
	leaseLeft = ps.host.LeaseLeft()
	if p = ps.View().FindKeyedLock(ino, key); p == nil {
		// ErrNoKey makes the caller terminate its command, so it must not be based on a stale view.
		if _, err := ps.host.Barrier(c); err != nil {
			return nil, 0, err
		}
		p = ps.View().FindKeyedLock(ino, key)
	}

	switch {
	case p == nil || p.UID != c.user():
		return nil, 0, ErrNoKey
	case p.Session != ps.host.Session():
		return p, 0, nil
	}
	return p, leaseLeft, nil
}
