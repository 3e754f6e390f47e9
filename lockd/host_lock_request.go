// This file requests and converts locks. It grants the requests that a cached host lock covers, and
// passes the others to host_lock_wait.go.

package lockd

import (
	"cmp"
	"math"
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// Request describes a lock request or conversion.
type Request struct {
	Ino   uint64 // the resource; for a `.lock` file, its directory
	Mode  queue.Mode
	Flags queue.Flags
	Wait  time.Duration // fail with ErrTimeout after this long; 0 means no timeout
	// TTL is the time from the grant until the lock expires. Zero means no expiry for a new
	// request, and keeps the existing TTL for a conversion.
	TTL time.Duration
	// ResumeWithin is how long the request keeps its queue position after an interrupt, so that the
	// caller can retry it. Zero withdraws it immediately. See host_lock_interrupt.go.
	ResumeWithin time.Duration
	// Task identifies the part of the process, such as a goroutine, that is making a new request.
	// Zero means the whole process.
	//
	// Normally one process can lock both a directory and a file below it without conflict. If two
	// different tasks request those locks, the usual conflict rules apply. See
	// table.Table.AreConflictingTasks.
	Task uint32
	// HasAliasTask is set if an alias has named the Task, as for a key. See pauseKey.
	HasAliasTask bool
	// ValueKind applies to the values that are committed under a new lock.
	ValueKind ValueKind
	// Opens is set if the request comes from open(2). In that case, no process has the descriptor
	// yet.
	Opens bool
	// NotesLateGrant makes the host find out whether the request waits for another holder. See
	// [Host.LateGrantOf].
	NotesLateGrant bool
	// IgnoresDeadlockWait exempts this request from Config.DeadlockWait, the timeout after which a
	// wait cycle is presumed to be a deadlock. A cycle that includes the request is then broken
	// only if no thread can release any of its locks.
	IgnoresDeadlockWait bool
	// IsOfLender is set if the holder of a scratch file takes back the lock that it has lent.
	IsOfLender bool
	// Purpose decides whether a drain serves the request.
	Purpose Purpose

	process uint32 // see processOfCaller
}

// Forever, as the TTL of a conversion, removes the lock's existing TTL.
const Forever time.Duration = math.MaxInt64

// Lock requests a lock and blocks until it is granted. l must be neither held nor waiting. The
// result is one of:
//
//   - nil: the lock was granted, even if an interrupt arrived at the same time.
//   - ErrBusy: NoQueue was set and the lock is not available.
//   - ErrTimeout, ErrInterrupted: the request was withdrawn.
//   - ErrDeadlock: the request waits for its own process, or is the youngest in a cycle.
//   - ErrNoLocks, ErrDraining, ErrClosed, ErrFlags, state.NotFound: the request was not accepted.
//   - ErrCannotFence: the lock is fenced, and the guard refused the holder.
//   - ErrLost: l was lost earlier and has not been released.
func (h *Host) Lock(c *Call, l *Lock, r Request) error {
	r.process = h.processOfCaller(c)
	h.mu.Lock()
	refusal := h.drain.checkRequest(c, l, &r)
	if l.wait != nil || l.unclaimedGrant() != nil {
		h.updateTime()
		if w, claimed := h.resumeInterrupted(c, l, &r, queue.None); claimed || w != nil {
			h.unlock()
			return h.awaitGrant(c, l, w, r)
		}
	}
	if err := cmp.Or(h.checkRequest(l, &r), refusal); err != nil {
		h.unlock()
		return err
	}

	// Updating the time first ensures that nothing is granted under an expired lease.
	now := h.updateTime()
	h.initRequest(l, c, r.process, r.Ino)
	l.entry.Task = r.Task
	l.entry.IsOutput = r.Purpose == ForOutput
	l.setValueKind(r.ValueKind)
	h.noteSharedKey(l, &r)
	if !h.mustDelayGrant(l, r.Mode) && h.table.TryRequest(&l.entry, r.Mode, r.Flags) {
		h.counts.CachedGrants++
		l.entry.Since = now
		h.noteGrant(l, r.TTL, false)
		h.unlock()
		return nil
	}
	return h.queueRequest(c, l, r, false)
}

// LockAsync requests a lock without waiting for the grant. It returns nil if the request was
// granted or queued, and otherwise the same errors as Lock. The Listener later receives
// notice.Granted, or notice.Failed with the error, such as ErrTimeout after Request.Wait.
func (h *Host) LockAsync(c *Call, l *Lock, r Request) error {
	r.process = h.processOfCaller(c)
	h.mu.Lock()
	refusal := h.drain.checkRequest(c, l, &r)
	h.resumeInterrupted(c, l, nil, queue.None)
	if err := cmp.Or(h.checkRequest(l, &r), refusal); err != nil {
		h.unlock()
		return err
	}

	now := h.updateTime()
	h.initRequest(l, c, r.process, r.Ino)
	l.entry.Task = r.Task
	l.entry.IsOutput = r.Purpose == ForOutput
	l.setValueKind(r.ValueKind)
	h.noteSharedKey(l, &r)
	if !h.mustDelayGrant(l, r.Mode) && h.table.TryRequest(&l.entry, r.Mode, r.Flags) {
		h.counts.CachedGrants++
		l.entry.Since = now
		h.noteGrant(l, r.TTL, false)
		h.notifier.notifyListener(l, h.lockNotice(notice.Granted, l))
		h.unlock()
		return nil
	}
	return h.queueRequest(c, l, r, true)
}

// Convert changes the mode of a held lock, and returns the same errors as Lock. r.Ino is ignored. A
// conversion to a weaker mode is granted immediately. The lock keeps its old mode while the
// conversion waits, and after any error other than ErrLost.
//
// Converting to the current mode changes only the flags and the TTL, and normally sends no notices.
// The exception is clearing [queue.NoBAST], the flag that suppresses notices about blocked
// requests. The holder then gets the notices that were suppressed.
func (h *Host) Convert(c *Call, l *Lock, r Request) error {
	r.process = h.processOfCaller(c)
	h.mu.Lock()
	refusal := h.drain.checkRequest(c, l, &r)
	now := h.updateTime()
	r.Ino = l.entry.Ino
	if w, claimed := h.resumeInterrupted(c, l, &r, l.Mode()); claimed || w != nil {
		h.unlock()
		return h.awaitGrant(c, l, w, r)
	}
	if granted, err := h.tryConvert(l, &r, now, refusal); granted || err != nil {
		h.unlock()
		return err
	}
	return h.queueRequest(c, l, r, false)
}

// ConvertAsync changes the mode of a held lock without waiting for the grant. It returns nil if the
// conversion was granted or queued, and otherwise the same errors as Convert.
//
// The lock's Listener receives the outcome as notice.Converted or notice.Failed. It is notified
// even if the mode is unchanged. If the conversion fails, the lock keeps its old mode, unless the
// lock itself has been lost.
func (h *Host) ConvertAsync(c *Call, l *Lock, r Request) error {
	h.mu.Lock()
	refusal := h.drain.checkRequest(c, l, &r)
	now := h.updateTime()
	r.Ino = l.entry.Ino
	h.resumeInterrupted(c, l, nil, queue.None)
	granted, err := h.tryConvert(l, &r, now, refusal)
	if granted {
		h.notifier.notifyListener(l, h.lockNotice(notice.Converted, l))
	}
	if granted || err != nil {
		h.unlock()
		return err
	}
	return h.queueRequest(c, l, r, true)
}

// Cancel withdraws a waiting asynchronous request or conversion. After a canceled conversion, the
// lock keeps its old mode. Cancel returns false if there was nothing to withdraw, in which case the
// notice with the outcome has been sent or is on its way.
func (h *Host) Cancel(l *Lock) bool {
	h.mu.Lock()
	defer h.unlock()
	w := l.wait
	if w == nil || !l.async {
		return false
	}
	h.withdrawRequest(l, w, ErrInterrupted)
	return w.finished && w.err == ErrInterrupted
}

// tryConvert converts a lock if that is possible without waiting. refusal is the drain's verdict.
func (h *Host) tryConvert(l *Lock, r *Request, now int64, refusal error) (granted bool, err error) {
	h.mu.AssertHeld()
	if err := cmp.Or(h.checkConversion(l, r), refusal); err != nil {
		return false, err
	}
	if r.Mode > queue.NL && !r.IsOfLender {
		l.entry.IsOutput = false // its program has asked for a lock
	}
	if l.entry.IsPersistent() {
		r.Flags |= queue.Persistent
	}

	if r.Mode == l.entry.Mode && l.entry.IsPersistent() == (r.Flags&queue.Persistent != 0) {
		enablesNotices := l.entry.Flags&^r.Flags&queue.NoBAST != 0
		if enablesNotices {
			l.ensureRare().blockingNotices = nil
			h.table.NotifyBlocking(&l.entry)
			h.table.NotifyOfReportedWaits(&l.entry, h.View())
		}
		l.entry.Flags = r.Flags
		h.setTTL(l, r.TTL)
		if enablesNotices {
			h.askToYield(l)
		}
		return true, nil
	}

	if !r.Mode.Writes() {
		h.endTerm(l)
	}
	heldSince := l.entry.Since
	if h.mustDelayGrant(l, r.Mode) || !h.table.TryConvert(&l.entry, r.Mode, r.Flags) {
		return false, nil
	}
	h.counts.CachedGrants++
	h.counts.HoldTimes.add(now - heldSince)
	l.entry.Since = now
	h.noteGrant(l, r.TTL, true)
	return true, nil
}

// checkRequest returns an error if a new request on l cannot be accepted.
func (h *Host) checkRequest(l *Lock, r *Request) error {
	switch {
	case r.Flags.Check(queue.None, r.Mode) != nil:
		return ErrFlags
	case l.lost.Load():
		return ErrLost
	case l.entry.IsHeld() || l.wait != nil || h.isRefusedAsLent(r):
		return ErrBusy
	case h.phase == phaseRunning:
		return h.checkPersistent(l, r)
	case h.phase == phaseDraining:
		return ErrDraining
	}
	return ErrClosed
}

// checkConversion returns an error if a conversion of l cannot be accepted.
func (h *Host) checkConversion(l *Lock, r *Request) error {
	switch {
	case !h.phase.isActive():
		return ErrClosed
	case l.lost.Load():
		return ErrLost
	case !l.entry.IsHeld() || l.wait != nil || h.isRefusedAsLent(r):
		return ErrBusy
	case r.Flags.Check(l.entry.Mode, r.Mode) != nil:
		return ErrFlags
	case h.phase == phaseDraining && !l.entry.Mode.Covers(r.Mode):
		return ErrDraining
	}
	return h.checkPersistent(l, r)
}

// initRequest records the resource and the requester in l.
func (h *Host) initRequest(l *Lock, c *Call, process uint32, ino uint64) {
	l.entry.Ino, l.entry.OutlivesName = ino, l.OutlivesName
	l.entry.UID = c.user() // the lock counts against this user until it is released
	h.setRequester(l, c, process)
	if l.entry.User == nil {
		l.entry.User = l
	}
}

// processOfCaller returns the process ID of the thread that made the call c, or 0 if there is no
// such process. Call it before requesting the lock, because the thread may exit right after the
// grant. A later lookup could therefore fail, and deadlocks that involve the lock would go
// undetected.
func (h *Host) processOfCaller(c *Call) uint32 {
	if c == nil || c.IsDaemon || c.PID == 0 {
		return 0
	}
	return h.processes().Tgid(c.PID)
}

// setRequester records which thread and process are requesting l. The process ID must come from
// processOfCaller.
func (h *Host) setRequester(l *Lock, c *Call, process uint32) {
	var thread uint32
	switch {
	case c == nil || c.IsDaemon:
	case c.PID == l.entry.PID && l.tgid != 0:
		return
	case c.PID == 0:
		defer h.deadlocks.noteOtherNamespaceRequest(l)
	default:
		thread = c.PID
	}
	l.entry.PID = thread
	h.processLocks.setProcess(l, process)
}

// ProcessOf returns the process ID of a thread that uses l's descriptor. For the thread that last
// requested l, this works even after the thread has exited. Any other thread has to be looked up in
// the kernel, so the result is 0 if it has exited.
func (h *Host) ProcessOf(l *Lock, thread uint32) uint32 {
	h.mu.Lock()
	requester, process := l.entry.PID, l.tgid
	h.mu.Unlock()
	if thread == requester && process != 0 {
		return process
	}
	return h.processes().Tgid(thread)
}

// noteGrant does the bookkeeping after the table has granted l. It updates what l.Mode and l.Token
// return, schedules the lock's report and starts its TTL. It also records the grant in the history
// and notifies subscriptions.
func (h *Host) noteGrant(l *Lock, expires time.Duration, convert bool) {
	l.token.Store(l.entry.Token) // first, so that whoever sees the mode also sees its token
	l.mode.Store(uint32(l.entry.Mode))
	if l.rare != nil {
		l.rare.blockingNotices, l.rare.keepsReportID = nil, false
		h.dropUnneededFence(l)
	}

	h.guardLock(l)
	h.counts.Grants++
	h.reporter.addLock(l)
	h.processLocks.noteGrant(l)
	if !h.ticker.isFastAt(l.entry.Since) {
		h.ticker.tickFast() // so that it is reported in time
	}
	h.setTTL(l, expires)
	h.askToYield(l)

	kind := notice.Granted
	if convert {
		kind = notice.Converted
	}
	if l.wait != nil && l.wait.hold != nil {
		l.ensureRare().hold = l.wait.hold
	}
	h.recordEvent(kind, l, l.entry.Mode, l.entry.Token, "")
	if h.notifier.hasSubscribers() {
		h.notifier.publish(h.lockNotice(kind, l))
	}
}
