package state

import (
	"iter"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// HostLock describes one session's lock on a resource, its waiting request, or both.
type HostLock struct {
	Ino     uint64
	Session uint64
	Mode    queue.Mode // the mode held, or None
	Wanted  queue.Mode // the mode for which it waits, or None
	// GrantSeq is the sequence number of the last grant, or 0 if nothing is held. Add
	// [View.TokenBase] to it to get the high part of a fencing token.
	GrantSeq  uint64
	Since     uint64 // log index of the request for Wanted
	Place     int    // 1-based position among the waiters; 0 if not waiting
	Convert   bool   // the request waits in the conversion queue
	IsTryLock bool   // the request waits only for replies to its recalls

	// Removable is set if the lock allows other hosts to unlink the file; see statepb.SetRemovable.
	Removable bool
}

// HostLock returns the mode of a session's host lock, or None.
func (v *View) HostLock(ino, session uint64) queue.Mode {
	l, ok := v.locks.Get(ino)
	if !ok {
		return queue.None
	}
	return l.grantedMode(session)
}

// HostWaitSince returns the log index of the session's waiting request on a resource, or 0 if it is
// not waiting.
func (v *View) HostWaitSince(ino, session uint64) uint64 {
	l, _ := v.locks.Get(ino)
	if l.contended == nil {
		return 0
	}
	w := l.contended.findWaiter(session)
	if w == nil {
		return 0
	}
	return w.since
}

// HostLocks returns the host locks and waiting requests of one resource: first the holders, ordered
// by session, then the sessions that only wait, in the order of the queue.
func (v *View) HostLocks(ino uint64) iter.Seq[HostLock] {
	return func(yield func(HostLock) bool) {
		if l, ok := v.locks.Get(ino); ok {
			l.eachHostLock(ino, yield)
		}
	}
}

// AllHostLocks returns the host locks and waiting requests of all resources, ordered by inode
// number.
func (v *View) AllHostLocks() iter.Seq[HostLock] {
	return func(yield func(HostLock) bool) {
		v.locks.Scan(func(ino uint64, l resourceLock) bool { return l.eachHostLock(ino, yield) })
	}
}

// Recalls yields a holder's outstanding recalls as Recall changes: one for the first ordinary
// request that its lock blocks, and one for the first try-lock. A host uses them to catch up after
// installing a snapshot.
func (v *View) Recalls(ino, session uint64) iter.Seq[Change] {
	return func(yield func(Change) bool) {
		l, _ := v.locks.Get(ino)
		if l.contended == nil {
			return
		}
		h := l.contended.findHolder(session)
		if h == nil {
			return
		}
		for k, r := range h.recalls {
			if r.waiter == 0 {
				continue
			}
			c := l.contended.recallChange(ino, session, k, r)
			c.Index = v.index
			if !yield(c) {
				return
			}
		}
	}
}

// eachHostLock yields the host locks of a resource. It returns false if yield stopped the
// iteration.
func (l *resourceLock) eachHostLock(ino uint64, yield func(HostLock) bool) bool {
	c := l.contended
	if c == nil {
		return yield(HostLock{Ino: ino, Session: l.holder, Mode: l.mode, GrantSeq: l.grantSeq, Removable: l.removable})
	}

	waiters := c.waitersInOrder()
	for h := range c.holders.Values {
		x := HostLock{Ino: ino, Session: h.session, Mode: h.mode, GrantSeq: h.grantSeq, Removable: h.removable}
		if w := c.findWaiter(h.session); w != nil {
			i, _ := slices.BinarySearchFunc(waiters, w, compareOrders)
			x.setWait(w, i+1)
		}
		if !yield(x) {
			return false
		}
	}

	for i, w := range waiters {
		if c.findHolder(w.session) != nil {
			continue
		}
		x := HostLock{Ino: ino, Session: w.session}
		x.setWait(w, i+1)
		if !yield(x) {
			return false
		}
	}
	return true
}

func (x *HostLock) setWait(w *lockWaiter, place int) {
	x.Wanted = w.wanted
	x.Place = place
	x.Since = w.since
	x.Convert = w.convert
	x.IsTryLock = w.isTryLock
}
