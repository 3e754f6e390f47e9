package state

import (
	"cmp"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// lock holds the host locks and the waiting requests of one resource. Most resources have a single holder and no waiting request;
// they need no memory beyond the tree entry. All others have a contendedLock. Each lock has exactly one of the two forms.
type lock struct {
	contended *contendedLock // nil if holder alone has the lock, with mode
	holder    uint64
	grantSeq  uint64
	mode      queue.Mode

	removable bool // see lockHolder
}

// contendedLock is the lock of a resource with several holders, with waiting requests, or in a lock delay.
type contendedLock struct {
	epoch   uint64 // it may be written to in this epoch, before a view shares it
	q       queue.Queue[uint64]
	holders []lockHolder // by session
	waiters []lockWaiter // by session
}

// lockHolder has the details of a granted host lock; its mode is in the queue.
type lockHolder struct {
	session  uint64
	grantSeq uint64
	recalls  [2]recall // indexes: recallWait, recallTry

	removable bool // the lock permits to make the file an orphan, see SetRemovable in state.proto
}

// recall is the last recall that a holder received. The zero value means none.
type recall struct {
	waiter uint64
	wanted queue.Mode
}

// Indexes of lockHolder.recalls: the recall for the first blocked request, and the one for the first blocked try.
const (
	recallWait = iota
	recallTry
)

// lockWaiter has the details of a waiting request; its mode and place are in the queue.
type lockWaiter struct {
	session uint64
	since   uint64 // index of the entry with the request
	try     bool
	convert bool
	pid     uint32 // ID of the requesting thread; 0: unknown
	comm    string // its name
}

// lockDelayCeiling is the strongest mode that a resource grants during its lock delay. NL blocks no request.
const lockDelayCeiling = queue.NL

func newContendedLock(epoch uint64) *contendedLock {
	return &contendedLock{epoch: epoch, q: queue.New[uint64](queue.EX)}
}

func (c *contendedLock) holderIndex(session uint64) (int, bool) {
	return slices.BinarySearchFunc(c.holders, session, func(h lockHolder, s uint64) int { return cmp.Compare(h.session, s) })
}

func (c *contendedLock) waiterIndex(session uint64) (int, bool) {
	return slices.BinarySearchFunc(c.waiters, session, func(w lockWaiter, s uint64) int { return cmp.Compare(w.session, s) })
}

func (c *contendedLock) findHolder(session uint64) *lockHolder {
	i, ok := c.holderIndex(session)
	if !ok {
		return nil
	}
	return &c.holders[i]
}

func (c *contendedLock) findWaiter(session uint64) *lockWaiter {
	i, ok := c.waiterIndex(session)
	if !ok {
		return nil
	}
	return &c.waiters[i]
}

func (c *contendedLock) dropHolder(session uint64) {
	if i, ok := c.holderIndex(session); ok {
		c.holders = slices.Delete(c.holders, i, i+1)
	}
}

func (c *contendedLock) dropWaiter(session uint64) {
	if i, ok := c.waiterIndex(session); ok {
		c.waiters = slices.Delete(c.waiters, i, i+1)
	}
}

func (c *contendedLock) involves(session uint64) bool {
	return c.findHolder(session) != nil || c.findWaiter(session) != nil
}

func (c *contendedLock) addHolder(h lockHolder) {
	i, _ := c.holderIndex(h.session)
	c.holders = slices.Insert(c.holders, i, h)
}

func (c *contendedLock) addWaiter(w lockWaiter) {
	i, _ := c.waiterIndex(w.session)
	c.waiters = slices.Insert(c.waiters, i, w)
}

// grantedMode returns the mode that the session holds, or None.
func (l *lock) grantedMode(session uint64) queue.Mode {
	switch {
	case l.contended != nil:
		return l.contended.q.GrantedMode(session)
	case l.holder == session:
		return l.mode
	}
	return queue.None
}

// involves reports whether the session has a lock or waits for one.
func (l *lock) involves(session uint64) bool {
	if l.contended != nil {
		return l.contended.involves(session)
	}
	return l.mode != queue.None && l.holder == session
}

// writableLock returns the lock of a resource as a contendedLock that may be written to. The caller must pass it to storeContended
// afterwards.
func (s *State) writableLock(ino uint64) *contendedLock {
	l, ok := s.cur.locks.Get(ino)
	switch {
	case !ok:
		return newContendedLock(s.epoch)
	case l.contended == nil:
		c := newContendedLock(s.epoch)
		c.q.TryGrant(queue.Request[uint64]{Holder: l.holder, Mode: l.mode})
		c.holders = []lockHolder{{session: l.holder, grantSeq: l.grantSeq, removable: l.removable}}
		return c
	case l.contended.epoch == s.epoch:
		return l.contended
	}
	return &contendedLock{
		epoch: s.epoch, q: l.contended.q.Clone(), holders: slices.Clone(l.contended.holders), waiters: slices.Clone(l.contended.waiters),
	}
}

// storeContended stores a lock that was written to, in its shorter form if possible. It updates the recalls of the holders, and
// removes an ephemeral file that has lost its last lock.
func (s *State) storeContended(ino uint64, c *contendedLock) {
	s.spend(stepLookup + len(c.holders) + len(c.waiters))
	s.updateRecalls(ino, c)
	s.setMark(ino, markDelay, c.q.Ceiling() != queue.EX)
	switch {
	case len(c.waiters) == 0 && len(c.holders) == 0 && c.q.Ceiling() == queue.EX:
		s.deleteLock(ino)
		s.removeIfEphemeral(ino)
	case len(c.waiters) == 0 && len(c.holders) == 1 && c.q.Ceiling() == queue.EX:
		h := &c.holders[0]
		s.setLock(ino, lock{holder: h.session, grantSeq: h.grantSeq, mode: c.q.GrantedMode(h.session), removable: h.removable})
	default:
		s.setLock(ino, lock{contended: c})
	}
}
