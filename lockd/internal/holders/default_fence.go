// This file is the daemon's part of the default fence, which terminates a holder that cannot notice
// that its lock is lost. It keeps the fence table up to date, and decides what a loss means for a
// holder. The guard finds and terminates the processes.

package holders

import (
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// DefaultGuard is implemented by a Guard that also enforces the default fence.
type DefaultGuard interface {
	// FenceTable returns the memory that the guard shares, or nil if the default fence is off. It may
	// already list the lost locks of an earlier daemon.
	FenceTable() *fencetable.Table

	// AwaitIdle tells the guard to look at the fence table, and returns a channel that is closed once
	// the record is not busy. It does not block.
	AwaitIdle(*GrantRecord) <-chan struct{}

	// FindVictims searches for the processes that the guard would terminate if the locks on a resource
	// were lost. It blocks, and leaves the Time unset.
	FindVictims(ino uint64) Victims
}

// Victims are the processes that one host would terminate if the locks on a resource were lost.
type Victims struct {
	Processes     []Victim
	IsTerminating bool      // the guard is at work on such a lock, and the history may not name all yet
	Time          time.Time // when the search began, on that host's clock
}

// A Victim is a process that the default fence would terminate.
type Victim struct {
	PID    uint32
	Comm   string
	IsLost bool // it has lost its lock already
}

// FindVictims is DefaultGuard.FindVictims. The caller must not hold the mutex.
func (r *Registry) FindVictims(ino uint64) Victims {
	r.host.AssertNotHeld()
	if r.defaultGuard == nil {
		return Victims{}
	}
	return r.defaultGuard.FindVictims(ino)
}

type (
	FileRecord  = fencetable.Record[fencetable.File]
	GrantRecord = fencetable.Record[fencetable.Grant]
)

// An Entry links a descriptor, or an owner of byte ranges, to its records in the fence table. The zero
// value has none.
type Entry struct {
	file  atomic.Pointer[FileRecord]
	grant *GrantRecord // guarded by the host's mutex; if it is Lost, it is in staleGrants too
}

// File returns the descriptor's record, or nil. It takes no mutex.
func (e *Entry) File() *FileRecord { return e.file.Load() }

// IsGuarded reports whether the descriptor has a lock that the default fence applies to.
func (e *Entry) IsGuarded() bool { return e.grant != nil && !e.grant.Flags().Has(fencetable.Lost) }

// A HeldLock describes a lock to the default fence.
type HeldLock struct {
	Ino   uint64
	Mode  queue.Mode // EX for byte ranges
	Token uint64
	PID   uint32
	Since time.Duration
	Flags fencetable.Flags
	Span  fencetable.Span // of byte ranges
}

// HasDefaultFence reports whether the default fence is on. It takes no mutex.
func (r *Registry) HasDefaultFence() bool { return r.table != nil }

// AddFile records an open descriptor.
func (r *Registry) AddFile(e *Entry, file fencetable.Copy[fencetable.File]) {
	r.host.AssertHeld()
	e.file.Store(addRecord(r, file))
}

// addRecord adds a record to the fence table. It returns nil if there is no room.
func addRecord[T fencetable.File | fencetable.Grant](r *Registry, c fencetable.Copy[T]) *fencetable.Record[T] {
	record, err := fencetable.Add(r.table, c)
	if err != nil && r.unrecorded.Add(1) == 1 {
		r.host.WarnLater("the default fence misses some holders; make room in /dev/shm", "err", err)
	}
	return record
}

// Unrecorded returns how many records did not fit into the fence table. It takes no mutex.
func (r *Registry) Unrecorded() uint64 { return r.unrecorded.Load() }

// RemoveFile removes the record of a descriptor that has been closed. It takes no mutex.
func (r *Registry) RemoveFile(e *Entry) {
	if file := e.file.Swap(nil); file != nil {
		fencetable.Remove(r.table, file)
	}
}

// Disconnect handles a descriptor whose mount has ended. Processes still have it open, so its
// records stay in the fence table, and the close that follows does not affect them.
func (r *Registry) Disconnect(e *Entry) {
	r.host.AssertHeld()
	if file := e.file.Swap(nil); file != nil {
		file.Set(fencetable.Disconnected)
	}
	if e.grant != nil && !e.IsGuarded() {
		r.stale.detach(e)
	}
}

// AddListener records that a process would notice the loss of the descriptor's lock.
func (r *Registry) AddListener(e *Entry, pid uint32) {
	r.host.AssertHeld()
	if file := e.File(); file != nil {
		file.Data.Listeners.Add(pid, r.host.Now(), process.Exists)
	}
}

// RemoveListener undoes AddListener.
func (r *Registry) RemoveListener(e *Entry, pid uint32) {
	r.host.AssertHeld()
	if file := e.File(); file != nil {
		file.Data.Listeners.Remove(pid)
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
		r.dropGrant(e)
		return
	}
	if e.IsGuarded() {
		e.grant.Data.Mode = l.Mode
		e.grant.Data.Token = l.Token
		return
	}

	r.dropGrant(e)
	e.grant = addRecord(r, fencetable.Copy[fencetable.Grant]{Flags: fencetable.Held | l.Flags, Data: fencetable.Grant{
		File: file.Data.ID, Ino: n.Ino, Name: nameOf(n), Parent: n.Parent, Token: l.Token, Since: l.Since, PID: l.PID, Mode: l.Mode,
		Span: l.Span,
	}})
}

// EndGrant records that a descriptor has given up its lock. If the guard is already terminating the
// holder, the lock must stay in force until it has finished. EndGrant then returns the record, which
// the caller must pass to Termination.AwaitGuard.
func (r *Registry) EndGrant(e *Entry) (terminating *GrantRecord) {
	r.host.AssertHeld()
	grant := e.grant
	switch {
	case grant == nil:
		return nil
	case !e.IsGuarded():
		r.forgetStale(e)
		return nil
	}
	e.grant = nil
	if grant.Clear(fencetable.Held).Has(fencetable.Terminating) {
		return grant
	}
	fencetable.Remove(r.table, grant)
	return nil
}

// dropGrant is like EndGrant, for a lock that nobody needs to wait for.
func (r *Registry) dropGrant(e *Entry) {
	if grant := r.EndGrant(e); grant != nil {
		fencetable.Remove(r.table, grant) // the guard continues with the processes that it has found
	}
}

// Spare exempts a process from the termination that follows, because it is revoking the lock.
func (r *Registry) Spare(e *Entry, pid uint32) {
	r.host.AssertHeld()
	if e.IsGuarded() {
		e.grant.Data.Revoker = pid
	}
}

// LoseGrant records that a descriptor's lock was taken away. If the next holder must wait for the
// guard, it returns the record, which the caller must pass to Termination.AwaitGuard.
func (r *Registry) LoseGrant(e *Entry, cause fencetable.Cause) (due *GrantRecord) {
	r.host.AssertHeld()
	if !e.IsGuarded() {
		return nil
	}
	grant, file := e.grant, e.File()
	if file == nil || file.Flags().Spares(grant.Flags()) || file.Data.Opener == 0 {
		return r.EndGrant(e)
	}
	hasPromised := file.Flags().Has(fencetable.Promised) && !grant.Flags().Has(fencetable.Ranges)
	if !hasPromised && hasListenerForSure(file) {
		return r.EndGrant(e)
	}
	isSupervised := hasPromised && mayHaveListener(file)

	if n := r.host.View().Node(grant.Data.Ino); n != nil { // it may have been renamed
		grant.Data.Name = nameOf(n)
		grant.Data.Parent = n.Parent
	}
	leaseEnd, _ := r.table.Lease()
	grant.Data.Cause = cause
	grant.Data.LostAt = min(r.host.Now(), leaseEnd)
	if r.table.IsAlone.Load() && !isSupervised {
		grant.Set(fencetable.Lost)
		r.stale.add(grant, e)
		return nil
	}

	flags := fencetable.Lost | fencetable.Due
	switch {
	case r.host.Session() == 0:
		flags |= fencetable.Urgent
	case isSupervised:
		flags = fencetable.Lost | fencetable.Supervised
	}
	grant.Set(flags)
	e.grant = nil
	return grant
}

// hasListenerForSure decides at the time of the loss, because a listener may exit as soon as it is told.
// One that has closed no descriptor has not exited, so its PID is still its own. Any other's start time
// must be checked, which can block, and so is left to the guard.
func hasListenerForSure(file *FileRecord) bool {
	hasOpenerStayed := !file.Flags().Has(fencetable.OpenerClosed) // all that version 0.13 hands over
	return file.Data.Listeners.Any(func(p fencetable.Listener) bool {
		hasStayed := p.HasStayed || (p.PID == file.Data.Opener && hasOpenerStayed)
		return hasStayed && process.Exists(p.PID) // the kernel sends no FLUSH once the mount has ended
	})
}

// mayHaveListener is also true if a listener's PID has been reused.
func mayHaveListener(file *FileRecord) bool {
	return file.Data.Listeners.Any(func(p fencetable.Listener) bool { return process.Exists(p.PID) })
}

// supervisorSlack is how long after its grace period `lockfs run` may still be killing its command.
const supervisorSlack = 500 * time.Millisecond

// awaitDefaultGuard waits until the guard has terminated a holder. It returns false if the timeout
// fires first.
func (r *Registry) awaitDefaultGuard(t *Termination, timeout <-chan time.Time) bool {
	if t.grant.Flags().Has(fencetable.Supervised) {
		select {
		case <-t.closed:
		case <-r.cfg.Stopped:
		case <-timeout:
			return false
		case <-time.After(t.grace + supervisorSlack):
			t.grant.Set(fencetable.Due | fencetable.Urgent)
		}
	}
	select {
	case <-r.defaultGuard.AwaitIdle(t.grant):
	case <-r.cfg.Stopped:
	case <-timeout:
		return false
	}
	return true
}

// NoteView tells the default fence about the latest view of the state.
func (r *Registry) NoteView(v *state.View) {
	r.host.AssertHeld()
	if r.table == nil || r.host.Session() == 0 {
		return
	}
	r.setAlone(v.HostCount() == 1)
}

// NoteOtherCluster tells the default fence that another cluster may grant this host's locks, so that
// it spares no holder because the host is alone. The host must not open another session.
func (r *Registry) NoteOtherCluster() {
	r.host.AssertHeld()
	if r.table != nil {
		r.setAlone(false)
	}
}

func (r *Registry) setAlone(isAlone bool) {
	for _, grant := range r.unindexed {
		r.stale.add(grant, nil)
	}
	r.unindexed = nil

	if isAlone != r.table.IsAlone.Load() {
		r.table.IsAlone.Store(isAlone)
	}
	if !isAlone {
		r.evictAll() // another host would not ask before it grants their locks
	}
}

// Retire tells the guard that another daemon has taken over the holders.
func (r *Registry) Retire() {
	if r.table != nil {
		r.table.IsRetired.Store(true)
	}
}
