// This file revokes keyed locks, whose holders keep working through an outage.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// RevokeByForce is like Revoke, but removes a keyed lock without waiting for its holder, which may
// keep working.
func (h *Host) RevokeByForce(c *Call, l *LockInfo, reason string) error {
	if l.record.Key() == 0 {
		return h.Revoke(c, l, reason)
	}
	return h.revokeKeyedLock(c, l.record, reason, true)
}

// revokeKeyedLock marks a keyed lock as revoked, and waits briefly for its holder to release it.
// The mark is stored in the state, so it reaches the holder even after an outage. A nil result
// guarantees that the lock is gone, and ErrStillHeld guarantees that it is marked.
//
// In a forced revocation, the holder's host first makes the lock an orphan. A single entry then
// removes both the key and the lock. Removing the key also removes the lock's duration, so a crash
// between two separate entries could leave a lock that never expires.
func (h *Host) revokeKeyedLock(c *Call, listed *state.PersistentLock, reason string, force bool) error {
	c.ParkOnce()
	for markedAt := time.Now(); ; time.Sleep(recordPollInterval) {
		p := h.View().FindKeyedLock(listed.Ino, listed.Key())
		if p == nil {
			return nil
		}
		info, isLate := h.persistentInfo(p), time.Since(markedAt) > revokeTimeout
		var err error
		switch {
		case force && p.IsOrphan():
			err = h.revokeOrphanLock(c, &info, reason)
		case !p.Options.IsRevoked:
			_, err = h.Execute(c, newRevokeKey(p, reason, false))
			markedAt = time.Now()
		case !force && isLate:
			return ErrStillHeld
		case force && !isLate:
			_, err = h.revokeOnHost(c, &info, reason)
		case force: // hosts before version 0.7 respond, but revoke only a lock without a key
			if _, err = h.Execute(c, newRevokeKey(p, reason, true)); err == nil {
				info.record = nil
				return h.Revoke(c, &info, reason)
			}
		}
		// These errors mean that the holder lost or reclaimed the lock after our lookup, so retry.
		if err != nil && err != state.NotFound && err != ErrNotHeld {
			return err
		}
	}
}

func newRevokeKey(p *state.PersistentLock, reason string, force bool) *statepb.Command {
	op := &statepb.RevokeKey{Ino: p.Ino, Session: p.Session, Id: p.ID, Reason: []byte(reason[:min(len(reason), state.MaxNote)]), Force: force}
	return &statepb.Command{Op: &statepb.Command_RevokeKey{RevokeKey: op}}
}

// removeOrphanLock removes an orphan lock, or returns state.NotFound.
//
// A keyed lock needs two commands, one to remove the key and one to remove the lock. They must be
// applied together, so both stay queued even if the caller gives up.
func (h *Host) removeOrphanLock(c *Call, p *state.PersistentLock) error {
	remove := &statepb.Command{Op: &statepb.Command_RevokeOrphanLock{RevokeOrphanLock: &statepb.RevokeOrphanLock{Ino: p.Ino, OrphanId: p.ID}}}
	if p.Key() == 0 {
		_, err := h.Execute(c, remove)
		return err
	}
	h.mu.Lock()
	h.proposer.queueTogether(newRevokeKey(p, "", true), remove)
	h.unlock()
	_, err := h.Barrier(c)
	if err == nil && h.View().FindKeyedLock(p.Ino, p.Key()) != nil {
		return state.NotFound
	}
	return err
}
