package holders

import (
	"time"

	"github.com/lockfs/lockfs/lockd/fencetable"
)

// NoticeGrace is a special grace period. Its holder makes no promise to stop, and only wants to hear
// of a revocation or a shutdown before the next holder starts.
const NoticeGrace = time.Microsecond

// A Termination tracks a holder that has lost or released its lock. The holder or its children may
// still be working, so the lock is not granted to anyone else until the termination is complete.
type Termination struct {
	id         uint64        // the holder's ID in the guard; 0 if it is not fenced
	grant      *GrantRecord  // its record in the fence table, if the default fence applies
	grace      time.Duration // grace period that the holder declared, or 0
	noticeTime time.Duration // how long to wait for a holder with NoticeGrace
	path       string
	closed     chan struct{} // closed when the holder has closed or unlocked its descriptor
	killReason chan string   // buffered; receives the reason from LimitWait
	freeLock   func()        // releases the lock; called under the mutex
	finished   chan struct{} // closed by finish
}

// NewTermination prepares to terminate a holder of ino. The id is 0 if the holder is not fenced.
// Pass the result to Terminate or Release, which call freeLock when it is safe to do so.
func (r *Registry) NewTermination(ino, id uint64, grace time.Duration, freeLock func()) *Termination {
	return &Termination{
		id: id, grace: grace, noticeTime: r.cfg.NoticeTime, path: r.host.View().Path(ino), freeLock: freeLock,
		closed: make(chan struct{}), killReason: make(chan string, 1), finished: make(chan struct{}),
	}
}

// HolderID returns the holder's ID in the guard, or 0 if it is not fenced.
func (t *Termination) HolderID() uint64 { return t.id }

// IsOnlyNotice reports whether the holder is neither killed nor expected to stop; see NoticeGrace.
func (t *Termination) IsOnlyNotice() bool {
	return t.id == 0 && t.grant == nil && t.grace == NoticeGrace
}

// AwaitGuard makes the termination wait for the guard of the default fence, and take over the
// record. It does nothing if the record is nil. Call it before Terminate.
func (t *Termination) AwaitGuard(grant *GrantRecord) { t.grant = grant }

// IsByDefault reports whether the termination waits only for the guard of the default fence.
func (t *Termination) IsByDefault() bool { return t.grant != nil && t.grace <= NoticeGrace }

// SetNoticeTime replaces Config.NoticeTime for this holder. Call it before Terminate.
func (t *Termination) SetNoticeTime(d time.Duration) { t.noticeTime = d }

// NoteClosed records that the holder has closed or unlocked its descriptor. Call it at most once.
func (t *Termination) NoteClosed() { close(t.closed) }

// Finished returns a channel that is closed once a termination in the background has freed the lock.
func (t *Termination) Finished() <-chan struct{} { return t.finished }

// LimitWait limits the wait for a dead holder's surviving processes to one more session TTL. It is
// called when the holder's lock is revoked during that wait.
func (t *Termination) LimitWait(why string) {
	select {
	case t.killReason <- why:
	default:
	}
}

// Terminate terminates, in the background, a holder that has lost its lock. Afterward, it makes the
// lock available to others.
func (r *Registry) Terminate(t *Termination, why string) {
	r.host.AssertHeld()
	if t.id != 0 && r.host.Session() == 0 {
		t.grace = 0 // the session is lost, so no substitute can protect a grace period
	}
	r.goTask(func() {
		r.killAndAwaitExit(t, why)
		r.finish(t)
	})
}

// Release frees a fenced lock after an unlock or a close. If the holder is alive, the lock is freed
// immediately. Otherwise it is kept until the guard has killed the holder's surviving processes.
//
// Release unlocks the mutex while it calls the guard.
func (r *Registry) Release(t *Termination) {
	r.host.AssertHeld()
	r.startTask()
	r.host.Unlock()
	dead := r.cfg.Guard.Release(t.id)
	r.lockAndUpdateTime()
	defer r.finishTask()
	if dead == nil {
		t.freeLock()
		return
	}

	r.goTask(func() {
		select {
		case <-dead:
		case <-r.cfg.Stopped:
		case why := <-t.killReason:
			t.grace = 0
			r.killAndAwaitExit(t, why)
		}
		r.finish(t)
	})
}

// killAndAwaitExit waits up to one session TTL for a holder to stop after losing its lock. An
// unfenced holder only has to close its descriptor. A fenced holder has to die: the guard kills it
// as soon as the descriptor is closed or the holder's grace period is over.
func (r *Registry) killAndAwaitExit(t *Termination, why string) {
	r.host.AssertNotHeld()
	limit := r.host.SessionTTL()
	if t.IsOnlyNotice() {
		limit = min(limit, t.noticeTime)
	}
	deadline, timeout := r.host.Now()+limit, time.NewTimer(limit)
	defer timeout.Stop()

	if t.grant != nil && !r.awaitDefaultGuard(t, timeout.C) {
		r.cfg.Logger.Error(notExitedMessage, "path", t.path, "why", why)
		return
	}
	if t.IsByDefault() {
		r.awaitNotice(t)
		return
	}

	var dead <-chan struct{} = t.closed
	if t.id != 0 {
		grace := time.NewTimer(min(t.grace, limit/2))
		defer grace.Stop()
		select {
		case <-t.closed:
		case <-grace.C:
		case <-r.cfg.Stopped:
		}
		dead = r.cfg.Guard.Kill(t.id, why, deadline)
	}

	select {
	case <-dead:
	case <-r.cfg.Stopped:
	case <-timeout.C:
		if t.IsOnlyNotice() {
			return
		}
		r.cfg.Logger.Error(notExitedMessage, "path", t.path, "why", why)
	}
}

// awaitNotice gives a holder that the guard has spared the time that it has asked for with
// NoticeGrace.
func (r *Registry) awaitNotice(t *Termination) {
	if t.grace != NoticeGrace {
		return
	}
	select {
	case <-t.closed:
	case <-r.cfg.Stopped:
	case <-time.After(min(t.noticeTime, r.host.SessionTTL())):
	}
}

const notExitedMessage = "the previous holder of a lock has not exited within one session TTL; releasing the lock anyway"

func (r *Registry) finish(t *Termination) {
	r.lockAndUpdateTime()
	defer r.host.Unlock()
	if t.grant != nil {
		fencetable.Remove(r.table, t.grant)
	}
	t.freeLock()
	close(t.finished)
}
