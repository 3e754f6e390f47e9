// This file implements `lockfs drain`, which lets a host's holders finish before a restart, and
// refuses newcomers meanwhile. Unlike a shutdown (host_shutdown.go), it takes no lock away, and can
// be ended.

package lockd

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/holders"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
)

// drainReason is the reason in the blocking notices of a drain.
const drainReason = "the host is draining"

// Purpose says what a lock is requested for, which decides whether a drain serves the request. It is
// handed over in a reload, so only append to its values.
type Purpose uint8

const (
	// ForWork is an ordinary request. A drain serves it only for holders and their descendants.
	ForWork Purpose = iota
	// ForOutput is a plain open that is write-only, appends, or creates its file with O_EXCL. A drain
	// serves it.
	ForOutput
	// ForLeadership is a candidate's request. A drain refuses it, because the leader would have to
	// step down again.
	ForLeadership
	// forDaemon is a lock that the daemon takes to serve some other call. A drain serves it.
	forDaemon
)

// drainHost is what drain needs from the Host.
type drainHost interface {
	unlock()
	withdrawRequest(l *Lock, w *waiter, err error)
	hasHandedOverWait(thread uint32) bool
	countHandedOverWaits() int
}

// drain decides which requests a draining host serves, and whom it waits for. Its methods need
// core.mu unless noted.
type drain struct {
	*core
	host         drainHost
	table        *table.Table
	session      *session
	processLocks *processLocks
	ranges       *rangeLocks
	holders      *holders.Registry

	active    atomic.Bool // changes only under core.mu
	startedAt int64       // on the clock of Config.Now

	// isComplete is set if the last report has found no holder. A process that the drain does not wait
	// for could otherwise start new holders, which the restart would terminate.
	isComplete bool
	admissions uint64 // counts the requests for work that the drain has accepted
}

// isActive needs no mutex.
func (d *drain) isActive() bool { return d.active.Load() }

// begin returns false if the drain had already begun.
func (d *drain) begin() bool {
	if d.active.Swap(true) {
		return false
	}
	d.startedAt = d.cfg.Now()
	d.isComplete = false
	return true
}

// end returns false if there was no drain.
func (d *drain) end() bool { return d.active.Swap(false) }

// startTime returns the zero time if there is no drain.
func (d *drain) startTime() time.Time {
	if !d.isActive() {
		return time.Time{}
	}
	return d.bootWallTime().Add(time.Duration(d.startedAt))
}

// checkRequest returns ErrDraining if the drain refuses a request or a conversion of l. It may
// release the mutex meanwhile.
func (d *drain) checkRequest(c *Call, l *Lock, r *Request) error {
	switch {
	case !d.isActive() || r.IsOfLender || r.Mode <= queue.NL || r.Purpose == ForOutput || r.Purpose == forDaemon:
		return nil
	case isHolder(l) && l.Mode().Covers(r.Mode):
		return nil
	case isHolder(l):
		return d.admit()
	case r.Purpose == ForLeadership:
		return ErrDraining
	}
	return d.checkCaller(c, l)
}

// admit accepts a request of a holder or its descendant, unless the drain is complete.
func (d *drain) admit() error {
	if d.isComplete {
		return ErrDraining
	}
	d.admissions++
	return nil
}

func isHolder(l *Lock) bool { return l.Mode() > queue.NL && !l.entry.IsOutput }

// isAlwaysServed reports whether a drain keeps a waiting request or conversion of l, whoever has made it.
func isAlwaysServed(l *Lock, mode queue.Mode, purpose Purpose) bool {
	return mode <= queue.NL || purpose == ForOutput || purpose == forDaemon || isHolder(l)
}

// checkCaller returns ErrDraining if the caller is a newcomer. The lock that it is asking for, which
// may be nil, does not make it a holder. checkCaller may release the mutex meanwhile.
func (d *drain) checkCaller(c *Call, requested *Lock) error {
	if !d.isActive() || c == nil || c.IsDaemon {
		return nil
	}
	if d.host.hasHandedOverWait(c.PID) { // the previous daemon has accepted it
		return nil
	}
	isOfHolder := d.belongsToHolder(c, requested)
	switch {
	case !d.isActive():
		return nil
	case isOfHolder:
		return d.admit()
	}
	return ErrDraining
}

// checkRange is like checkCaller, for a byte range. An owner that has one on the file is in the middle
// of a transaction, and may finish it. If no fence applies, it may do so even after the drain is complete.
func (d *drain) checkRange(c *Call, ino, owner uint64) error {
	if !d.isActive() || !d.ranges.hasAny(ino, owner) {
		return d.checkCaller(c, nil)
	}
	v := d.View()
	n := v.Node(ino)
	hasDefaultFence := n != nil && d.holders.HasDefaultFence() && v.HasDefaultFence(n, queue.EX)
	if hasDefaultFence || v.IsFenced(ino) {
		return d.admit()
	}
	return nil
}

// refuseWaitingNewcomers fails the waiting requests that the drain would not have accepted. It
// releases the mutex meanwhile.
func (d *drain) refuseWaitingNewcomers() {
	type waitingRequest struct {
		lock   *Lock
		waiter *waiter
	}
	var requests []waitingRequest
	for t := range d.table.AllLocks() {
		l := t.User.(*Lock)
		if w := l.wait; w != nil && !isAlwaysServed(l, w.mode, w.purpose) {
			requests = append(requests, waitingRequest{l, w})
		}
	}

	// One process can have thousands of requests, so look at it only once.
	newcomers := make(map[uint32]bool)
	isNewcomer := func(thread uint32, requested *Lock) bool {
		if _, isKnown := newcomers[thread]; !isKnown {
			newcomers[thread] = !d.belongsToHolder(&Call{PID: thread}, requested)
		}
		return newcomers[thread] && d.isActive()
	}

	for _, r := range slices.Backward(requests) { // backward, so that few are granted along the way
		thread := r.waiter.tid
		if thread == 0 {
			thread = r.lock.tgid
		}
		if r.waiter.purpose == ForLeadership || isNewcomer(thread, r.lock) {
			d.host.withdrawRequest(r.lock, r.waiter, ErrDraining)
		}
	}
	for _, w := range d.ranges.pendingRequests() {
		if w.tid != 0 && isNewcomer(w.tid, nil) {
			w.finish(errRefusedByDrain)
		}
	}
}

func (d *drain) exportTo(x *Handover) {
	x.IsDraining = d.isActive()
	x.DrainStart = d.startedAt
	x.IsDrained = d.isComplete
}

func (d *drain) importFrom(x *Handover) {
	d.active.Store(x.IsDraining)
	d.startedAt = x.DrainStart
	d.isComplete = x.IsDrained
}
