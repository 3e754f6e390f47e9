// Holds and keyed locks. The rules are in lockd/state/terms.go; this file connects them with
// descriptors and users.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// recordPause is the time between two looks at a record that another process is about to change.
const recordPause = 20 * time.Millisecond

// SetTerms makes a held lock a hold or, with a key, a keyed lock. The lock must not be persistent
// yet. It keeps its token. The errors are those of Convert, and ErrFenced.
func (h *Host) SetTerms(c *Call, l *Lock, terms *statepb.Terms) error {
	c.ParkOnce()
	h.lockAndUpdateTime()
	err := h.checkConversion(l, &Request{Mode: l.t.Mode, Flags: queue.Persistent})
	switch {
	case !h.View().HasTimedLocks():
		err = ErrFormatLevel
	case err != nil:
	case l.t.IsPersistent() || l.unclaimedGrant() != nil:
		err = ErrFlags
	case terms.Key != 0 && h.View().FenceOf(l.t.Ino, l.t.Mode) != state.NoFence:
		err = ErrFenced
	}
	if err != nil {
		h.unlock()
		return err
	}
	w := &waiter{done: make(chan struct{}), mode: l.t.Mode, convert: true}
	l.wait, l.async = w, false
	h.table.Persist(&l.t, terms)
	h.unlock()
	return h.awaitRecord(w)
}

// KeyStatus is what the holder of a keyed lock learns about it.
type KeyStatus struct {
	// LeaseLeft is the rest of the lease if this host has the lock, and otherwise 0. The lock lasts
	// for its time beyond that.
	LeaseLeft  time.Duration
	IsOrphan   bool
	IsRevoked  bool
	Revocation string // the reason
}

// CheckKey returns the status of the caller's keyed lock on a resource, or ErrNoKey. l is any
// descriptor of the resource. It waits only to make sure that a lock is gone.
func (h *Host) CheckKey(c *Call, l *Lock, ino, key uint64) (KeyStatus, error) {
	// The lease is read before the state. So the lock becomes an orphan only after the renewal from
	// which this lease counts.
	left := h.LeaseLeft()
	p, err := h.findKeyedLock(c, l, ino, key)
	if err != nil {
		return KeyStatus{}, err
	}
	if p.Session != h.Session() {
		left = 0
	}
	return KeyStatus{LeaseLeft: left, IsOrphan: p.IsOrphan(), IsRevoked: p.Terms.IsRevoked, Revocation: p.Terms.Note}, nil
}

// Reclaim takes the caller's keyed orphan lock back, with its token. Of the request only Ino and
// Flags count. It returns ErrBusy while a session still has the lock, and during a lock delay.
func (h *Host) Reclaim(c *Call, l *Lock, r Request, key uint64) error {
	p, err := h.findKeyedLock(c, l, r.Ino, key)
	if err != nil {
		return err
	}
	if !p.IsOrphan() {
		return ErrBusy
	}
	c.ParkOnce()
	r = Request{Ino: r.Ino, Mode: p.Mode, Flags: r.Flags | queue.Persistent}
	return busyIfMoved(h.adoptLock(c, l, p, &Adoption{Request: r}))
}

// ReleaseKey ends the caller's keyed lock if that is an orphan, and makes it an ordinary lock if l
// has it. Otherwise it returns ErrBusy.
func (h *Host) ReleaseKey(c *Call, l *Lock, ino, key uint64) error {
	switch p, err := h.findKeyedLock(c, l, ino, key); {
	case err != nil:
		return err
	case p.IsOrphan():
		return busyIfMoved(h.releaseOrphanLock(c, p))
	case p == h.recordOf(l):
		return h.EndPersistence(c, l)
	}
	return ErrBusy
}

// busyIfMoved returns ErrBusy for a command whose record was replaced by another one meanwhile.
func busyIfMoved(err error) error {
	if err == state.NotFound {
		return ErrBusy
	}
	return err
}

func (h *Host) releaseOrphanLock(c *Call, p *state.PersistentLock) error {
	op := &statepb.ReleaseOrphanLock{Ino: p.Ino, OrphanId: p.ID, Key: p.Key()}
	_, err := h.Execute(c, &statepb.Command{Op: &statepb.Command_ReleaseOrphanLock{ReleaseOrphanLock: op}})
	return err
}

// recordOf returns the record of a persistent lock of this host, or nil.
func (h *Host) recordOf(l *Lock) *state.PersistentLock {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.recordOfLocked(l)
}

// hasKey reports whether a lock of this host is a keyed lock.
func (h *Host) hasKey(l *Lock) bool {
	h.mu.AssertHeld()
	p := h.recordOfLocked(l)
	return p != nil && p.Key() != 0
}

func (h *Host) recordOfLocked(l *Lock) *state.PersistentLock {
	if !l.t.IsPersistent() {
		return nil
	}
	return h.View().PersistentLock(state.PersistentKey{Ino: l.t.Ino, Session: h.session.id(), ID: uint64(l.t.PersistentID())})
}

// findKeyedLock returns the record of the caller's lock with a key.
func (h *Host) findKeyedLock(c *Call, l *Lock, ino, key uint64) (*state.PersistentLock, error) {
	if h.hasDisownedKeys.Load() {
		return nil, ErrNoKey
	}
	p := h.recordOf(l)
	if p == nil || p.Key() != key {
		p = h.View().FindKeyedLock(ino, key)
	}
	if p == nil { // the answer terminates a command, so it must not come from an old view
		if _, err := h.Barrier(c); err != nil {
			return nil, err
		}
		p = h.View().FindKeyedLock(ino, key)
	}
	if p == nil || p.UID != c.user() {
		return nil, ErrNoKey
	}
	return p, nil
}

// DisownKeys makes this host deny that any keyed lock exists, so that their holders stop. It is for
// a host whose state the cluster does not share, which must drain next.
func (h *Host) DisownKeys() { h.hasDisownedKeys.Store(true) }

// keyCheckTime is the time in which every holder of a keyed lock asks about it.
const keyCheckTime = 2 * time.Second

// awaitKeyChecks gives the holders time to learn of DisownKeys. To them, the end of the daemon would
// be just another outage.
func (h *Host) awaitKeyChecks() {
	if !h.hasDisownedKeys.Load() {
		return
	}
	for p := range h.View().AllPersistentLocks() {
		if p.Key() != 0 && p.Host == h.cfg.Name {
			time.Sleep(keyCheckTime)
			return
		}
	}
}

// ChangeHold replaces the terms of the hold that the caller has made on this host. A hold of the
// same user on another host does not count, because it may belong to another job. The error is
// ErrNoKey if there is none, ErrFlags if it has another mode, and ErrBusy while it is adopted.
func (h *Host) ChangeHold(c *Call, ino uint64, mode queue.Mode, terms *statepb.Terms) error {
	return h.withOwnHold(c, ino, func(p *state.PersistentLock) error {
		if p.Host != h.cfg.Name {
			return ErrNoKey
		}
		if p.Mode != mode {
			return ErrFlags
		}
		op := &statepb.ChangeHold{Ino: ino, OrphanId: p.ID, Terms: terms}
		_, err := h.Execute(c, &statepb.Command{Op: &statepb.Command_ChangeHold{ChangeHold: op}})
		return err
	})
}

// ReleaseHold ends a hold of the caller, whichever host it was made on. The error is ErrNoKey if
// there is none, and ErrBusy while it is adopted.
func (h *Host) ReleaseHold(c *Call, ino uint64) error {
	return h.withOwnHold(c, ino, func(p *state.PersistentLock) error { return h.releaseOrphanLock(c, p) })
}

// withOwnHold calls act with a hold of the caller, preferably one of this host. act may return
// state.NotFound for a hold that is not an orphan lock. Then it is called again for a short time,
// because the process that has made the hold may just be closing its descriptor.
func (h *Host) withOwnHold(c *Call, ino uint64, act func(*state.PersistentLock) error) error {
	if !h.View().HasTimedLocks() {
		return ErrFormatLevel
	}
	for start := time.Now(); ; time.Sleep(recordPause) {
		if _, err := h.Barrier(c); err != nil {
			return err
		}
		var own *state.PersistentLock
		for p := range h.View().PersistentLocks(ino) {
			if p.IsHold() && p.UID == c.user() && (own == nil || own.Host != h.cfg.Name && p.Host == h.cfg.Name) {
				own = p
			}
		}
		if own == nil {
			return ErrNoKey
		}
		if err := act(own); err != state.NotFound || time.Since(start) > leavingTime {
			return busyIfMoved(err)
		}
	}
}

// revokeKeyedLock asks the holder of a keyed lock to release it, and waits a short time for that.
// The request is in the state, so it reaches the holder even after an outage. With force the lock
// loses its key, and is then revoked like any other.
func (h *Host) revokeKeyedLock(c *Call, ino, key uint64, reason string, force bool) error {
	c.ParkOnce()
	for start := time.Now(); time.Since(start) < revokeTimeout; time.Sleep(recordPause) {
		p := h.View().FindKeyedLock(ino, key)
		if p == nil {
			return nil
		}
		if p.Terms.IsRevoked && !force {
			continue
		}
		op := &statepb.RevokeKey{Ino: ino, Session: p.Session, Id: p.ID, Reason: []byte(reason[:min(len(reason), state.MaxNote)]), Force: force}
		switch _, err := h.Execute(c, &statepb.Command{Op: &statepb.Command_RevokeKey{RevokeKey: op}}); {
		case err == nil && force:
			info := h.persistentInfo(p)
			info.record = nil
			// The holder's host refuses the revocation until it has applied this entry too. Then
			// Revoke returns ErrNoAnswer, and the caller tries again.
			return h.Revoke(c, &info, reason)
		case err != nil && err != state.NotFound:
			return err
		}
	}
	return ErrStillHeld
}
