// This file lets a caller reclaim its hold or keyed lock, and describes holds for the history.

package lockd

import (
	"context"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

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
	if !ps.View().HasTimedLocks() {
		return nil, ErrFormatLevel
	}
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

// Reclaim adopts a keyed lock returned by CheckKey. The lock stays persistent and keeps its token.
// Reclaim returns ErrBusy if a session still holds the lock, or during a lock delay.
func (h *Host) Reclaim(c *Call, l *Lock, p *state.PersistentLock, flags queue.Flags) error {
	return h.persistent.reclaim(c, l, p, Adoption{Request: Request{Flags: flags}})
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

// holdEvent returns the details of l's hold to include in a history event of the given kind. It
// returns nil if l was never a hold.
func (l *Lock) holdEvent(kind notice.Kind) *notice.HoldEvent {
	if l.rare == nil || l.rare.hold == nil {
		return nil
	}
	e := *l.rare.hold
	if kind == notice.Released && !l.outlivesProcess() {
		e.Action = "released"
	}
	return &e
}
