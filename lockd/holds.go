// How a caller gets its hold or keyed lock back, and what the history says about a hold.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// A HoldClaim says which of the calling user's holds ReclaimHold takes.
type HoldClaim struct {
	Ino           uint64
	Label         state.HoldLabel // of the caller; its owner must be that of the hold
	AllowsAnyHost bool            // false: only a hold that was made on this host
	Flags         queue.Flags
}

// ReclaimHold adopts a hold of the caller, preferably one that was made on this host. The hold
// stays persistent. The error is ErrNoKey if there is none, and otherwise as for Reclaim.
func (h *Host) ReclaimHold(c *Call, l *Lock, claim HoldClaim) error {
	for {
		p, err := h.findHold(c, claim)
		if err != nil {
			return err
		}
		err = h.reclaim(c, l, p, Adoption{Request: Request{Flags: claim.Flags}, label: claim.Label})
		// Parallel jobs of one owner compete for their hold, so the loser looks again.
		if err != ErrBusy || !p.IsOrphan() || h.View().PersistentLock(p.PersistentKey) != nil {
			return err
		}
	}
}

// findHold gives the process that has the hold a short time to leave it, because close(2) does not
// wait for the daemon.
func (h *Host) findHold(c *Call, claim HoldClaim) (*state.PersistentLock, error) {
	if !h.View().HasTimedLocks() {
		return nil, ErrFormatLevel
	}
	for start := time.Now(); ; time.Sleep(recordPollInterval) {
		if _, err := h.Barrier(c); err != nil {
			return nil, err
		}
		var own *state.PersistentLock
		for p := range h.View().PersistentLocks(claim.Ino) {
			isCallers := p.IsHold() && p.UID == c.user() && p.Owner() == claim.Label.Owner
			if isCallers && (p.Host == h.cfg.Name || (claim.AllowsAnyHost && own == nil)) {
				own = p
			}
		}
		if own == nil {
			return nil, ErrNoKey
		}
		if own.IsOrphan() || time.Since(start) > orphanWaitTimeout {
			return own, nil
		}
	}
}

// Reclaim adopts a lock that CheckKey has returned. The lock stays persistent, and keeps its token.
// The error is ErrBusy while a session has it, and during a lock delay.
func (h *Host) Reclaim(c *Call, l *Lock, p *state.PersistentLock, flags queue.Flags) error {
	return h.reclaim(c, l, p, Adoption{Request: Request{Flags: flags}})
}

func (h *Host) reclaim(c *Call, l *Lock, p *state.PersistentLock, a Adoption) error {
	if !p.IsOrphan() {
		return ErrBusy
	}
	c.ParkOnce()
	a.Ino, a.Mode, a.Flags = p.Ino, p.Mode, a.Flags|queue.Persistent
	err := h.adoptLock(c, l, p, &a)
	if err == state.NotFound { // another process was faster, or the lock has just ended
		return ErrBusy
	}
	return err
}

func newHoldEvent(action string, uid uint32, label state.HoldLabel) *notice.HoldEvent {
	return &notice.HoldEvent{Action: action, UID: uid, Owner: label.Owner, SudoUser: label.SudoUser}
}

// holdEvent returns what the history adds to an event of the lock, or nil if it was never a hold.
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
