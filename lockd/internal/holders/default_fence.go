// This file is the daemon's part of the default fence, which terminates a holder that cannot notice
// that its lock is lost. It keeps the roster up to date, and decides what a loss means for a holder.
// The guard finds and terminates the processes.

package holders

import (
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/roster"
	"github.com/lockfs/lockfs/lockd/state"
)

// DefaultGuard is implemented by a Guard that also enforces the default fence.
type DefaultGuard interface {
	// Roster returns the memory that the guard shares, or nil if the default fence is off. It may
	// already list the lost locks of an earlier daemon.
	Roster() *roster.Roster

	// AwaitIdle tells the guard to look at the roster, and returns a channel that is closed once
	// the record is not busy. It does not block.
	AwaitIdle(*HoldRecord) <-chan struct{}
}

type (
	FileRecord = roster.Record[roster.File]
	HoldRecord = roster.Record[roster.Hold]
)

// An Entry links a descriptor, or an owner of byte ranges, to its records in the roster. The zero
// value has none.
type Entry struct {
	file atomic.Pointer[FileRecord]
	hold *HoldRecord // guarded by the host's mutex; if it is Lost, it is in staleHolds too
}

// File returns the descriptor's record, or nil. It takes no mutex.
func (e *Entry) File() *FileRecord { return e.file.Load() }

// IsGuarded reports whether the descriptor has a lock that the default fence applies to.
func (e *Entry) IsGuarded() bool { return e.hold != nil && !e.hold.Flags().Has(roster.Lost) }

// A HeldLock describes a lock to the default fence.
type HeldLock struct {
	Ino   uint64
	Mode  queue.Mode // EX for byte ranges
	Token uint64
	PID   uint32
	Since time.Duration
	Flags roster.Flags
	Span  roster.Span // of byte ranges
}

// HasDefaultFence reports whether the default fence is on. It takes no mutex.
func (r *Registry) HasDefaultFence() bool { return r.roster != nil }

// AddFile records an open descriptor.
func (r *Registry) AddFile(e *Entry, file roster.Copy[roster.File]) {
	r.host.AssertHeld()
	e.file.Store(addRecord(r, file))
}

// addRecord adds a record to the roster. It returns nil if there is no room.
func addRecord[T roster.File | roster.Hold](r *Registry, c roster.Copy[T]) *roster.Record[T] {
	record, err := roster.Add(r.roster, c)
	if err != nil && r.unrecorded.Add(1) == 1 {
		r.host.WarnLater("the default fence misses some holders; make room in /dev/shm", "err", err)
	}
	return record
}

// Unrecorded returns how many records did not fit into the roster. It takes no mutex.
func (r *Registry) Unrecorded() uint64 { return r.unrecorded.Load() }

// RemoveFile removes the record of a descriptor that has been closed. It takes no mutex.
func (r *Registry) RemoveFile(e *Entry) {
	if file := e.file.Swap(nil); file != nil {
		roster.Remove(r.roster, file)
	}
}

// Disconnect handles a descriptor whose mount has ended. Processes still have it open, so its
// records stay in the roster, and the close that follows does not affect them.
func (r *Registry) Disconnect(e *Entry) {
	r.host.AssertHeld()
	if file := e.file.Swap(nil); file != nil {
		file.Set(roster.Disconnected)
	}
	if e.hold != nil && !e.IsGuarded() {
		r.stale.detach(e)
	}
}

// AddWatcher records that a process would notice the loss of the descriptor's lock.
func (r *Registry) AddWatcher(e *Entry, pid uint32) {
	r.host.AssertHeld()
	file := e.File()
	if file == nil {
		return
	}
	file.Data.WatchedAt = r.host.Now()
	if first := &file.Data.Watchers[0]; *first == 0 || *first == pid {
		*first = pid
	} else {
		file.Data.Watchers[1] = pid
	}
}

// RemoveWatcher undoes AddWatcher.
func (r *Registry) RemoveWatcher(e *Entry, pid uint32) {
	r.host.AssertHeld()
	file := e.File()
	if file == nil {
		return
	}
	for i, watcher := range file.Data.Watchers {
		if watcher == pid {
			file.Data.Watchers[i] = 0
		}
	}
}

// Guard records that a descriptor holds a lock, or updates the record. If the default fence does not
// apply to the lock, Guard removes the record instead.
func (r *Registry) Guard(e *Entry, l HeldLock) {
	r.host.AssertHeld()
	file, v := e.File(), r.host.View()
	if file == nil {
		return
	}
	n := v.Node(l.Ino)
	if n == nil || !v.HasDefaultFence(n, l.Mode) {
		r.dropHold(e)
		return
	}
	if e.IsGuarded() {
		e.hold.Data.Mode = l.Mode
		e.hold.Data.Token = l.Token
		return
	}

	r.dropHold(e)
	e.hold = addRecord(r, roster.Copy[roster.Hold]{Flags: roster.Held | l.Flags, Data: roster.Hold{
		File: file.Data.ID, Name: nameOf(n), Parent: n.Parent, Token: l.Token, Since: l.Since, PID: l.PID, Mode: l.Mode,
		Span: l.Span,
	}})
}

// EndHold records that a descriptor has given up its lock. If the guard is already terminating the
// holder, the lock must stay in force until it has finished. EndHold then returns the record, which
// the caller must pass to Termination.AwaitGuard.
func (r *Registry) EndHold(e *Entry) (terminating *HoldRecord) {
	r.host.AssertHeld()
	hold := e.hold
	switch {
	case hold == nil:
		return nil
	case !e.IsGuarded():
		r.forgetStale(e)
		return nil
	}
	e.hold = nil
	if hold.Clear(roster.Held).Has(roster.Terminating) {
		return hold
	}
	roster.Remove(r.roster, hold)
	return nil
}

// dropHold is like EndHold, for a lock that nobody needs to wait for.
func (r *Registry) dropHold(e *Entry) {
	if hold := r.EndHold(e); hold != nil {
		roster.Remove(r.roster, hold) // the guard continues with the processes that it has found
	}
}

// Spare exempts a process from the termination that follows, because it is revoking the lock.
func (r *Registry) Spare(e *Entry, pid uint32) {
	r.host.AssertHeld()
	if e.IsGuarded() {
		e.hold.Data.Revoker = pid
	}
}

// LoseHold records that a descriptor's lock was taken away. If the next holder must wait for the
// guard, it returns the record, which the caller must pass to Termination.AwaitGuard.
func (r *Registry) LoseHold(e *Entry, cause roster.Cause) (due *HoldRecord) {
	r.host.AssertHeld()
	if !e.IsGuarded() {
		return nil
	}
	hold, file := e.hold, e.File()
	isWatched := file != nil && hasLiveWatcher(file)
	isSupervised := isWatched && file.Flags().Has(roster.Promised) && !hold.Flags().Has(roster.Ranges)
	if file == nil || file.Flags().SparesHolders() || file.Data.Opener == 0 || (isWatched && !isSupervised) {
		return r.EndHold(e)
	}

	leaseEnd, _ := r.roster.Lease()
	hold.Data.Cause = cause
	hold.Data.LostAt = min(r.host.Now(), leaseEnd)
	if r.roster.IsAlone.Load() && !isSupervised {
		hold.Set(roster.Lost)
		r.stale.add(r.host.View(), hold, e)
		return nil
	}

	flags := roster.Lost | roster.Due
	switch {
	case r.host.Session() == 0:
		flags |= roster.Urgent
	case isSupervised:
		flags = roster.Lost | roster.Supervised
	}
	hold.Set(flags)
	e.hold = nil
	return hold
}

// hasLiveWatcher saves a call to the guard for most locks of the packages. It does not read /proc.
func hasLiveWatcher(file *FileRecord) bool {
	return process.Exists(file.Data.Watchers[0]) || process.Exists(file.Data.Watchers[1])
}

// supervisorSlack is how long after its grace period `lockfs run` may still be killing its command.
const supervisorSlack = 500 * time.Millisecond

// awaitDefaultGuard waits until the guard has terminated a holder. It returns false if the timeout
// fires first.
func (r *Registry) awaitDefaultGuard(t *Termination, timeout <-chan time.Time) bool {
	if t.hold.Flags().Has(roster.Supervised) {
		select {
		case <-t.closed:
		case <-r.cfg.Stopped:
		case <-timeout:
			return false
		case <-time.After(t.grace + supervisorSlack):
			t.hold.Set(roster.Due | roster.Urgent)
		}
	}
	select {
	case <-r.defaultGuard.AwaitIdle(t.hold):
	case <-r.cfg.Stopped:
	case <-timeout:
		return false
	}
	return true
}

// NoteView tells the default fence about the latest view of the state.
func (r *Registry) NoteView(v *state.View) {
	r.host.AssertHeld()
	if r.roster == nil || r.host.Session() == 0 {
		return
	}
	for _, hold := range r.unindexed {
		r.stale.add(v, hold, nil)
	}
	r.unindexed = nil

	isAlone := v.HostCount() == 1
	if isAlone != r.roster.IsAlone.Load() {
		r.roster.IsAlone.Store(isAlone)
	}
	if !isAlone {
		r.evictAll() // another host would not ask before it grants their locks
	}
}

// Retire tells the guard that another daemon has taken over the holders.
func (r *Registry) Retire() {
	if r.roster != nil {
		r.roster.IsRetired.Store(true)
	}
}
