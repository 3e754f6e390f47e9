// Holds and keyed locks. The rules are in lockd/state/terms.go; this file connects them with
// descriptors and users.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// recordPollInterval is the time between two looks at a record that another process is about to change.
const recordPollInterval = 20 * time.Millisecond

// SetHoldOptions makes a held lock a hold or, with a key, a keyed lock. The lock must not be persistent
// yet, unless it is a hold and stays one. It keeps its token. The errors are those of Convert, and
// ErrFenced.
func (h *Host) SetHoldOptions(c *Call, l *Lock, terms *statepb.Terms) error {
	c.ParkOnce()
	h.lockAndUpdateTime()
	err := h.checkConversion(l, &Request{Mode: l.entry.Mode, Flags: queue.Persistent})
	switch {
	case !h.View().HasTimedLocks():
		err = ErrFormatLevel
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

// CheckKey returns the record of the caller's keyed lock on a resource, or ErrNoKey. leaseLeft is the
// rest of the lease if this host has the lock, and otherwise 0. The lock lasts for its time beyond
// that. CheckKey waits only to make sure that a lock is gone.
func (h *Host) CheckKey(c *Call, ino, key uint64) (p *state.PersistentLock, leaseLeft time.Duration, err error) {
	if h.deniesKeyedLocks.Load() {
		return nil, 0, ErrNoKey
	}
	// The lease is read before the state. So the lock becomes an orphan only after the renewal from
	// which this lease counts.
	leaseLeft = h.LeaseLeft()
	if p = h.View().FindKeyedLock(ino, key); p == nil {
		// The answer terminates a command, so it must not come from an old view.
		if _, err := h.Barrier(c); err != nil {
			return nil, 0, err
		}
		p = h.View().FindKeyedLock(ino, key)
	}
	switch {
	case p == nil || p.UID != c.user():
		return nil, 0, ErrNoKey
	case p.Session != h.Session():
		return p, 0, nil
	}
	return p, leaseLeft, nil
}

// recordOf returns the record of a persistent lock of this host, or nil.
func (h *Host) recordOf(l *Lock) *state.PersistentLock {
	h.mu.AssertHeld()
	if !l.entry.IsPersistent() {
		return nil
	}
	return h.View().PersistentLock(state.PersistentKey{Ino: l.entry.Ino, Session: h.session.id(), ID: uint64(l.entry.PersistentID())})
}

// DenyKeyedLocks makes this host deny that any keyed lock exists, so that their holders stop. It is for
// a host whose state the cluster does not share, which must drain next.
func (h *Host) DenyKeyedLocks() { h.deniesKeyedLocks.Store(true) }

// KeyCheckTime is long enough for every holder of a keyed lock to poll its key once.
const KeyCheckTime = 2 * time.Second

// awaitKeyChecks gives the holders time to learn of DisownKeys. To them, the end of the daemon would
// be just another outage.
func (h *Host) awaitKeyChecks() {
	if !h.deniesKeyedLocks.Load() {
		return
	}
	for p := range h.View().AllPersistentLocks() {
		if p.Key() != 0 && p.Host == h.cfg.Name {
			time.Sleep(KeyCheckTime)
			return
		}
	}
}
