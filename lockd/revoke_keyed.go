// Revoking a keyed lock, whose holder keeps working through an outage.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// RevokeByForce is Revoke, but does not wait for the holder of a keyed lock, which may continue to
// work.
func (h *Host) RevokeByForce(c *Call, l *LockInfo, reason string) error {
	if l.record.Key() == 0 {
		return h.Revoke(c, l, reason)
	}
	return h.revokeKeyedLock(c, l.record, reason, true)
}

// revokeKeyedLock marks a keyed lock as revoked, and waits a short time for its holder to release
// it. The mark is in the state, so it reaches the holder even after an outage. The result is nil
// only if the lock is gone, and ErrStillHeld only if it has the mark.
//
// Force removes the key, and with it the lock's time. If the caller failed at that point, the lock
// would never expire. So the holder's host first turns the lock into an orphan, which one entry
// then removes together with its key.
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
		case force: // a host before version 0.7 answers, but gives up only a lock without a key
			if _, err = h.Execute(c, newRevokeKey(p, reason, true)); err == nil {
				info.record = nil
				return h.Revoke(c, &info, reason)
			}
		}
		// A command misses the lock if its holder has lost or reclaimed it since the lookup.
		if err != nil && err != state.NotFound && err != ErrNotHeld {
			return err
		}
	}
}

func newRevokeKey(p *state.PersistentLock, reason string, force bool) *statepb.Command {
	op := &statepb.RevokeKey{Ino: p.Ino, Session: p.Session, Id: p.ID, Reason: []byte(reason[:min(len(reason), state.MaxNote)]), Force: force}
	return &statepb.Command{Op: &statepb.Command_RevokeKey{RevokeKey: op}}
}

// removeOrphanLock removes an orphan lock, or returns state.NotFound. For a keyed lock that takes
// two commands, of which both or none are applied: they are never withdrawn, and they start an
// entry, so neither its size nor its steps run out between them.
func (h *Host) removeOrphanLock(c *Call, p *state.PersistentLock) error {
	remove := &statepb.Command{Op: &statepb.Command_RevokeOrphanLock{RevokeOrphanLock: &statepb.RevokeOrphanLock{Ino: p.Ino, OrphanId: p.ID}}}
	if p.Key() == 0 {
		_, err := h.Execute(c, remove)
		return err
	}
	h.mu.Lock()
	if q, removeKey := h.proposer.queue, newRevokeKey(p, "", true); q != nil {
		h.proposer.queueInternal(removeKey)
		q.Find(removeKey.Seq).StartsEntry = true
		h.proposer.queueInternal(remove)
	}
	h.unlock()
	_, err := h.Barrier(c)
	if err == nil && h.View().FindKeyedLock(p.Ino, p.Key()) != nil {
		return state.NotFound
	}
	return err
}
