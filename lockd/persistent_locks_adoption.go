// This file chooses the orphan lock that a caller adopts.

package lockd

import (
	"context"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
)

// Adoption selects the orphan lock that Adopt takes over.
type Adoption struct {
	Request            // without the Persistent flag, the lock becomes an ordinary one
	AllowsAnyUser bool // also match locks orphaned by other users
	ThisHostOnly  bool // match only locks orphaned by this host, and no holds
	Notify        bool // notify the Listener of the grant

	label state.HoldLabel // set when a caller reclaims its hold
}

// orphanWaitTimeout is how long to wait for a persistent lock that has just been closed to become
// an orphan.
const orphanWaitTimeout = time.Second

func (ps *persistentLocks) adopt(c *Call, l *Lock, a Adoption) error {
	// The local view already has all of this host's persistent locks, so skip the barrier if there
	// is nothing to adopt. Scanning many slots then costs no log entries.
	if a.ThisHostOnly {
		if _, err := ps.chooseOrphanLock(ps.View(), &a, c.UID); err == ErrNoOrphanLock {
			return err
		}
	}

	ctx, cancel := context.WithTimeout(context.Background(), orphanWaitTimeout)
	defer cancel()
	if _, err := ps.host.Barrier(c); err != nil {
		return err
	}
	for v := range ps.watchViews(ctx) {
		orphan, err := ps.chooseOrphanLock(v, &a, c.UID)
		if err == nil {
			if a.Flags&queue.Persistent != 0 && orphan.UID != c.UID && !ps.isBelowPersistentLimit(v, c.UID) {
				return ErrNoLocks
			}
			// NotFound means that another process adopted the lock first, so try again.
			if err := ps.host.adoptLock(c, l, orphan, &a); err != state.NotFound {
				return err
			}
		} else if !ps.mayBecomeOrphan(ctx, v, &a) {
			return err
		}
	}
	return ErrBusy
}

// isBelowPersistentLimit reports whether the per-user limit allows uid another persistent lock.
func (ps *persistentLocks) isBelowPersistentLimit(v *state.View, uid uint32) bool {
	limit := ps.cfg.Limits.UserLocks
	return uid == quota.Root || limit == 0 || v.UsageOf(uid).PersistentLocks < limit
}

// chooseOrphanLock returns the orphan lock that Adopt should take, or an error that explains why
// there is none.
func (ps *persistentLocks) chooseOrphanLock(v *state.View, a *Adoption, uid uint32) (oldest *state.PersistentLock, err error) {
	err = ErrNoOrphanLock
	for p := range v.OldestOrphanLocks(a.Ino) {
		switch isHere := p.Host == ps.cfg.Name; {
		case p.Key() != 0, p.Owner() != "", a.ThisHostOnly && (!isHere || p.IsHold()):
		case p.Mode != a.Mode:
			if err == ErrNoOrphanLock {
				err = ErrBusy
			}
		case !a.AllowsAnyUser && p.UID != uid:
			err = ErrOtherUser
		case oldest == nil, isHere && oldest.Host != p.Host, p.ID < oldest.ID && (isHere || oldest.Host != ps.cfg.Name):
			oldest = p
		}
	}
	if oldest != nil {
		return oldest, nil
	}

	if a.ThisHostOnly && err == ErrNoOrphanLock {
		for p := range v.FirstPersistentLocks(a.Ino, 1) {
			if p.Host == ps.cfg.Name && p.Options == nil {
				return nil, ErrBusy
			}
		}
	}
	return nil, err
}

// maxOrphanCandidates is the maximum number of persistent locks per host that are checked in one
// call to mayBecomeOrphan.
const maxOrphanCandidates = 64

// mayBecomeOrphan reports whether a persistent lock on the resource may be about to become an
// orphan. close(2) does not wait for the daemon, so a program can try to adopt a closed lock before
// the log has made it an orphan. To detect this, mayBecomeOrphan asks each lock's host whether the
// lock is still held, and returns true unless the host confirms it.
func (ps *persistentLocks) mayBecomeOrphan(ctx context.Context, v *state.View, a *Adoption) bool {
	for p := range v.FirstPersistentLocks(a.Ino, maxOrphanCandidates) {
		isOnWrongHost := a.ThisHostOnly && p.Host != ps.cfg.Name
		if p.Key() != 0 || isOnWrongHost {
			continue
		}
		if ps.host.confirmOnHost(ctx, p.Host, LockRef{Ino: p.Ino, Mode: p.Mode, Token: p.Token}) != nil {
			return true
		}
	}
	return false
}
