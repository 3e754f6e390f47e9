// This file implements the operations on persistent locks. Those that change no Lock are passed to
// persistentLocks. The rules that govern them are in lockd/internal/table and lockd/state.

package lockd

import (
	"cmp"
	"context"

	"github.com/lockfs/lockfs/lockd/internal/recording"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// orphanedReason is the reason given in the release notice when a process closes a persistent lock.
const orphanedReason = "it stays as an orphan lock"

// checkPersistent validates a request or conversion that involves a persistent lock. The lock
// cannot have a TTL, because an orphan has no host to run the timer.
//
// Conflicts between orphans are checked by the state, not here. They can arise when one process
// locks a directory and a file below it in conflicting modes. Making both locks persistent fails
// with EDEADLK. If only one is persistent, it cannot become an orphan until the other is released.
func (h *Host) checkPersistent(l *Lock, r *Request) error {
	switch {
	case r.Flags&queue.Persistent == 0 && !l.entry.IsPersistent():
		return nil
	case r.TTL != Forever && (r.TTL != 0 || l.ttl() != nil):
		return ErrFlags
	}
	return nil
}

// releaseOrOrphan releases l in the table or, if it is persistent, starts turning it into an orphan
// lock.
func (h *Host) releaseOrOrphan(l *Lock) {
	if !l.outlivesProcess() {
		h.table.Release(&l.entry)
		return
	}
	substitute := l.newSubstitute()
	h.table.MakeOrphan(&l.entry, &substitute.entry)
	h.reporter.addLock(substitute)
}

// EndPersistence turns a persistent lock into an ordinary one, and waits until that is applied. It
// does nothing for other locks, and returns ErrBusy while a conversion is waiting.
func (h *Host) EndPersistence(c *Call, l *Lock) error {
	h.lockAndUpdateTime()
	isPersistent, waits := l.entry.IsPersistent(), l.wait != nil
	if isPersistent && !waits {
		h.table.EndPersistence(&l.entry)
		h.guardLock(l)
		h.reporter.reportAgain(l) // its flags have changed
	}
	h.unlock()
	switch {
	case !isPersistent:
		return l.Err()
	case waits:
		return ErrBusy
	}
	_, err := h.executeUnderLock(c, l, newBarrier(), waitLimits{timeout: h.cfg.OpTimeout})
	return err
}

// adoptLock adopts the given orphan lock. It blocks until the command is applied or the lease
// expires.
func (h *Host) adoptLock(c *Call, l *Lock, orphan *state.PersistentLock, a *Adoption) error {
	process := h.processOfCaller(c)
	h.mu.Lock()
	var refusal error
	// The command under a keyed lock is already running, and a hold is adopted to extend or release it.
	if orphan.Key() == 0 && !orphan.IsHold() {
		refusal = h.drain.checkRequest(c, l, &a.Request)
	}
	h.updateTime()
	if err := cmp.Or(h.checkRequest(l, &a.Request), refusal); err != nil {
		h.unlock()
		return err
	}
	h.initRequest(l, c, process, a.Ino)
	l.entry.Task = a.Task
	l.entry.IsOutput = false
	if err := h.checkFence(c, l, a.Mode); err != nil {
		h.unlock()
		return err
	}

	w := &waiter{done: make(chan struct{}), mode: a.Mode, ttl: a.TTL, fence: fenceWait{isAdoption: true, isPersistent: a.Flags&queue.Persistent != 0}}
	if orphan.IsHold() {
		w.hold = newHoldEvent("adopted", c.user(), a.label)
	}
	l.wait, l.async = w, a.Notify
	flags := a.Flags
	if h.needsGuard(l, a.Mode) {
		flags |= queue.Persistent // so that it becomes an orphan again if the guard refuses
	}
	h.table.Adopt(&l.entry, orphan, flags)
	h.unlock()
	return h.awaitRecord(w)
}

// awaitRecord blocks until a request finishes, even if the caller is interrupted or times out. Use
// it for a request that cannot be withdrawn, for example because its persistent lock is already
// being recorded in the replicated state. See table.Lock.IsPersisting.
func (h *Host) awaitRecord(w *waiter) error {
	select {
	case <-w.done:
		return w.err
	case <-h.stopped:
		return ErrClosed
	}
}

// announceRevokedOrphan adds the removal of a user's orphan lock to the history, and notifies
// subscribers.
func (h *Host) announceRevokedOrphan(n notice.Notice, uid uint32) {
	h.mu.Lock()
	defer h.unlock()
	if h.cfg.History != nil {
		h.recorder.Note(recording.Event{Kind: n.Kind, Ino: n.Ino, Mode: n.Mode, Token: n.Token, Reason: n.Reason, UID: uid, Holder: &n.By, Hold: n.Hold})
	}
	h.notifier.publish(n)
}

// Adopt takes over an orphan lock on a resource in the requested mode. It picks the oldest one
// orphaned by this host or, failing that, the oldest overall. It ignores all keyed locks, and any
// hold that has an owner. It never waits for another process. In addition to the errors of Lock, it
// returns:
//
//   - ErrNoOrphanLock if the resource has no orphan lock.
//   - ErrBusy if the orphan locks have other modes, the resource is in a lock delay, or the host of
//     a persistent lock does not respond.
//   - ErrBusy if Adoption.ThisHostOnly is set and a local process still holds a persistent lock.
//   - ErrOtherUser if the lock belongs to another user and Adoption.AllowsAnyUser is not set.
func (h *Host) Adopt(c *Call, l *Lock, a Adoption) error {
	return h.persistent.adopt(c, l, a)
}

// FreeSlots removes the orphan locks that the named host has left on semaphore slots, and returns
// the slots' paths. It keeps that host's other orphan locks, because whatever they protect may have
// outlived the host.
//
// If the named host still holds a persistent lock on a slot, FreeSlots waits until that host's
// session ends or ctx is done. It does not wait if the named host is the local one.
func (h *Host) FreeSlots(ctx context.Context, host string) (paths []string, err error) {
	return h.persistent.freeSlots(ctx, host)
}
