// This file revokes persistent locks: keyed locks, whose holders keep working through an outage,
// orphan locks, and the slots of a host that has left the cluster.

package lockd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// forceRetryInterval is how soon a forced revocation asks the holder's host again. That host ignores
// the request until it has applied the mark, and no log entry shows when it has.
const forceRetryInterval = 20 * time.Millisecond

// revokeKeyedLock marks a keyed lock as revoked, and waits briefly for its holder to release it.
// The mark is stored in the state, so it reaches the holder even after an outage. A nil result
// guarantees that the lock is gone, and ErrStillHeld guarantees that it is marked.
//
// In a forced revocation, the holder's host first makes the lock an orphan. A single entry then
// removes both the key and the lock. Removing the key also removes the lock's duration, so a crash
// between two separate entries could leave a lock that never expires.
func (ps *persistentLocks) revokeKeyedLock(c *Call, listed *state.PersistentLock, reason string, force bool) error {
	c.ParkOnce()
	lateAt := time.Now().Add(revokeTimeout)
	for {
		nextEntry := ps.entries.next()
		p := ps.View().FindKeyedLock(listed.Ino, listed.Key())
		if p == nil {
			return nil
		}
		info := ps.persistentInfo(p)
		isLate := !time.Now().Before(lateAt)
		wakeAt := lateAt
		var err error
		switch {
		case force && p.IsOrphan():
			err = ps.revokeOrphanLock(c, &info, reason)
		case !p.Options.IsRevoked:
			_, err = ps.host.Execute(c, newRevokeKey(p, reason, false))
			lateAt = time.Now().Add(revokeTimeout)
		case !force && isLate:
			return ErrStillHeld
		case force && !isLate:
			_, err = ps.host.revokeOnHost(c, &info, reason)
			wakeAt = time.Now().Add(forceRetryInterval)
		case force: // the holder's host responds, but the lock has not become an orphan in time
			if _, err = ps.host.Execute(c, newRevokeKey(p, reason, true)); err == nil {
				info.record = nil
				return ps.host.Revoke(c, &info, reason)
			}
		}
		// These errors mean that the holder lost or reclaimed the lock after our lookup, so retry.
		if err != nil && err != state.NotFound && err != ErrNotHeld {
			return err
		}

		select {
		case <-nextEntry:
		case <-time.After(time.Until(wakeAt)):
		case <-ps.stopped:
			return ErrClosed
		}
	}
}

func newRevokeKey(p *state.PersistentLock, reason string, force bool) *statepb.Command {
	op := &statepb.RevokeKey{Ino: p.Ino, Session: p.Session, Id: p.ID, Reason: []byte(reason[:min(len(reason), state.MaxNote)]), Force: force}
	return &statepb.Command{Op: &statepb.Command_RevokeKey{RevokeKey: op}}
}

// finishRevocation waits until a persistent lock has disappeared from the state. The holder's host
// must already have been asked to revoke the lock. If the holder closes its descriptor first, or
// that host fails, the lock becomes an orphan instead. finishRevocation then removes the orphan.
func (ps *persistentLocks) finishRevocation(c *Call, l *LockInfo, reason string) error {
	ctx, cancel := context.WithTimeout(context.Background(), orphanWaitTimeout)
	defer cancel()
	if _, err := ps.host.Barrier(c); err != nil {
		return err
	}
	for v := range ps.watchViews(ctx) {
		p := findRecord(v, l)
		if p == nil {
			return nil
		} else if p.Key() != 0 {
			return ps.revokeKeyedLock(c, p, reason, false)
		} else if p.IsOrphan() {
			return ps.revokeOrphanLock(c, new(ps.persistentInfo(p)), reason)
		}
	}
	return fmt.Errorf("%w: %s", ErrHostUnreachable, l.Host)
}

// revokeOrphanLock removes the orphan lock that l describes, records that in the history, and
// notifies subscribers.
func (ps *persistentLocks) revokeOrphanLock(c *Call, l *LockInfo, reason string) error {
	n := notice.Notice{
		Kind: notice.Lost, Time: ps.wallTime(), Ino: l.Ino, Mode: l.Mode, Token: l.Token, By: notice.ProcessIdentity{Host: l.Host, PID: l.PID, Comm: l.Comm},
		Path: ps.View().Path(l.Ino), Reason: reason,
	}
	if l.record.IsHold() {
		n.Hold = newHoldEvent("revoked", l.UID, state.ParseHoldLabel(l.record.Options.Note))
	}

	if err := ps.removeOrphanLock(c, l.record); err == state.NotFound {
		return ErrNotHeld
	} else if err != nil {
		return err
	}
	ps.host.announceRevokedOrphan(n, l.UID)
	return nil
}

// removeOrphanLock removes an orphan lock, or returns state.NotFound.
//
// A keyed lock needs two commands, one to remove the key and one to remove the lock. They must be
// applied together, so both stay queued even if the caller gives up.
func (ps *persistentLocks) removeOrphanLock(c *Call, p *state.PersistentLock) error {
	remove := &statepb.Command{Op: &statepb.Command_RevokeOrphanLock{RevokeOrphanLock: &statepb.RevokeOrphanLock{Ino: p.Ino, OrphanId: p.ID}}}
	if p.Key() == 0 {
		_, err := ps.host.Execute(c, remove)
		return err
	}
	ps.mu.Lock()
	ps.proposer.queueTogether(newRevokeKey(p, "", true), remove)
	ps.host.unlock()
	_, err := ps.host.Barrier(c)
	if err == nil && ps.View().FindKeyedLock(p.Ino, p.Key()) != nil {
		return state.NotFound
	}
	return err
}

// freeSlots frees the persistent slots of a host that has left the cluster.
func (ps *persistentLocks) freeSlots(ctx context.Context, host string) (paths []string, err error) {
	if _, err := ps.host.Barrier(nil); err != nil {
		return nil, err
	}
	for view := range ps.watchViews(ctx) {
		isHeld := false
		for p := range view.PersistentSlots(host) {
			if !p.IsOrphan() {
				isHeld = true
				continue
			}
			err := ps.revokeOrphanLock(nil, new(ps.persistentInfo(p)), "its host has left the cluster")
			if err == nil {
				paths = append(paths, view.Path(p.Ino))
			} else if !errors.Is(err, ErrNotHeld) {
				return paths, err
			}
		}

		if !isHeld || host == ps.cfg.Name {
			return paths, nil
		}
	}
	if ctx.Err() == nil {
		return paths, ErrClosed
	}
	return paths, errors.New("its session has not ended yet")
}
