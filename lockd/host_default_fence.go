// This file connects locks to the default fence, which terminates a holder that cannot notice a
// loss, and asks the hosts whom it would terminate. Package holders has the rules, and package
// fencetable the memory that the guard reads.

package lockd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/internal/holders"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// DefaultGuard is implemented by a Guard that also enforces the default fence.
type DefaultGuard = holders.DefaultGuard

// HasDefaultFence reports whether this host terminates holders by default. If not, callers can skip
// the other methods in this file.
func (h *Host) HasDefaultFence() bool { return h.holders.HasDefaultFence() }

// UnrecordedCount returns how many descriptors and locks the default fence has missed for lack of
// shared memory.
func (h *Host) UnrecordedCount() uint64 { return h.holders.Unrecorded() }

// GuardDescriptor puts l's current and future locks under the default fence, until ForgetDescriptor.
// Call it before the open is answered, and check for a loss afterwards. Set hasListener if the process
// that requested the lock is going to be told of a loss.
func (h *Host) GuardDescriptor(l *Lock, flags fencetable.Flags, hasListener bool) {
	opener := h.ProcessOf(l, l.Opener) // the thread may not last as long as its process
	group := process.Group(opener)
	h.mu.Lock()
	defer h.unlock()
	if l.hasPromisedToStop() {
		flags |= fencetable.Promised
	}
	h.holders.AddFile(&l.records, fencetable.Copy[fencetable.File]{Flags: flags, Data: fencetable.File{
		ID: fencetable.FileID{Dev: l.File.Dev, Node: l.File.Ino, Opened: l.Opened}, UID: l.OpenerUID, Opener: opener, Group: group,
	}})
	hasGrace := l.rare != nil && l.rare.grace != 0
	if hasListener || hasGrace || l.entry.Task != 0 {
		h.holders.AddListener(&l.records, l.tgid)
	}
	h.guardLock(l)
}

// shortUse is how soon an opener must close its descriptor for RecordClose not to look at /proc. If it
// has forked in that time, the child's start time identifies the file.
const shortUse = time.Millisecond

// RecordClose records that a thread is closing a descriptor of l. Call it before the close is
// answered: the thread may be exiting, and after that nothing connects its children with the file.
func (h *Host) RecordClose(l *Lock, thread uint32) {
	file := l.records.File()
	if file == nil {
		return
	}
	closer := file.Data.Opener
	if thread != l.Opener {
		closer = process.Tgid(thread)
	}
	isOpener := closer == file.Data.Opener || file.Data.Opener == 0
	if isOpener {
		file.Set(fencetable.OpenerClosed)
	}
	if !file.Data.Listeners.IsEmpty() {
		h.mu.Lock()
		file.Data.Listeners.NoteClose(closer)
		h.mu.Unlock()
	}
	now := time.Duration(bootTime())
	file.Data.ClosedAt = now
	if isOpener && now-file.Data.ResumedAt < shortUse {
		return
	}
	children := process.ChildrenOfThread(thread)
	if len(children) == 0 {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	heirs := slices.Clone(children[max(0, len(children)-len(file.Data.Heirs)):])
	slices.Reverse(heirs)
	for _, pid := range file.Data.Heirs {
		if process.Exists(pid) && !slices.Contains(heirs, pid) {
			heirs = append(heirs, pid)
		}
	}
	copy(file.Data.Heirs[:], heirs)
}

// ForgetDescriptor records that no process has l's descriptor anymore.
func (h *Host) ForgetDescriptor(l *Lock) {
	if l.records.File() == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holders.RemoveFile(&l.records)
}

// guardLock brings the fence table up to date after l's mode or persistence has changed. A
// persistent lock outlives a loss, so it has no next holder to protect.
func (h *Host) guardLock(l *Lock) {
	if l.records.File() == nil || l.Mode() == queue.None {
		return
	}
	held := holders.HeldLock{Ino: l.entry.Ino, Mode: l.Mode(), Token: l.Token(), PID: l.tgid, Since: time.Duration(l.entry.Since)}
	if l.entry.IsPersistent() {
		held.Mode = queue.None
	}
	h.holders.Guard(&l.records, held)
}

// guardAllLocks applies a change of the opt-out to the locks that are held.
func (h *Host) guardAllLocks() {
	if !h.HasDefaultFence() {
		return
	}
	for t := range h.table.AllLocks() {
		h.guardLock(t.User.(*Lock))
	}
	h.holders.RecheckRanges()
}

// AddListener records that a thread's process would notice the loss of l. The default fence spares
// l's holders for as long as that process lives.
func (h *Host) AddListener(l *Lock, thread uint32) {
	pid := h.ProcessOf(l, thread)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holders.AddListener(&l.records, pid)
}

// RemoveListener undoes AddListener.
func (h *Host) RemoveListener(l *Lock, thread uint32) {
	pid := h.ProcessOf(l, thread)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holders.RemoveListener(&l.records, pid)
}

// GuardRange records a byte range that was just granted through l's descriptor. It blocks while the
// holders of lost ranges that it overlaps are terminated. Check for a loss afterwards.
func (h *Host) GuardRange(l *Lock, ino uint64, r Range) {
	span := fencetable.Span{Start: r.Start, End: r.End}
	if n := h.View().Node(ino); n != nil {
		h.holders.EvictRangeConflicts(n, span, r.PID)
	}
	if !r.Write {
		h.UnguardRange(ino, r)
		return
	}
	held := holders.HeldLock{PID: r.PID, Since: h.Now(), Span: span}
	if !r.OFD {
		held.Flags = fencetable.OfProcess
	}
	h.mu.Lock()
	defer h.unlock()
	h.holders.GuardRanges(holders.RangeOwner{Ino: ino, Owner: r.Owner}, &l.records, held)
}

// UnguardRange records that a byte range is about to be unlocked.
func (h *Host) UnguardRange(ino uint64, r Range) {
	h.mu.Lock()
	defer h.unlock()
	h.holders.UnguardRange(holders.RangeOwner{Ino: ino, Owner: r.Owner}, r.Start, r.End)
}

// HasExclusiveRange reports whether GuardRange has recorded a range that one of the owners still has.
func (h *Host) HasExclusiveRange(ino uint64, owners []uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(owners, func(owner uint64) bool {
		return h.holders.HasExclusiveRange(holders.RangeOwner{Ino: ino, Owner: owner})
	})
}

// HasListener reports whether a process that the guard cannot reach listens for the loss of l. Nothing
// shows whether an unseen one is still running, except that it has closed no descriptor since.
func (h *Host) HasListener(l *Lock) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	file := l.records.File()
	return file != nil && file.Data.Listeners.Any(func(p fencetable.Listener) bool { return p.HasStayed || process.Exists(p.PID) })
}

// CheckReach returns ErrCannotFence, and logs the remedy, if the default fence applies to an exclusive
// lock on ino but could not terminate the caller. It makes no system call if the daemon runs as root.
func (h *Host) CheckReach(thread, uid uint32, ino uint64) error {
	reason := h.explainReach(thread, ino)
	if reason == nil {
		return nil
	}
	x := h.holders.Describe(ino, queue.EX, uid)
	x.PID = process.Tgid(thread)
	h.mu.Lock()
	defer h.unlock()
	return h.holders.Refuse(&x, reason)
}

// explainReach is like CheckReach, but returns the bare reason and logs nothing.
func (h *Host) explainReach(thread uint32, ino uint64) error {
	reason := process.CheckReach(thread)
	if reason == nil {
		return nil
	}
	v := h.View()
	if n := v.Node(ino); n == nil || !h.HasDefaultFence() || !v.HasDefaultFence(n, queue.EX) {
		return nil
	}
	return fmt.Errorf("%w; or use lockfs run, or opt out with user.lockfs.fence=none on the file, or with --default-fence=false", reason)
}

// mustDelayGrant reports whether granting l in the given mode involves the guard.
func (h *Host) mustDelayGrant(l *Lock, mode queue.Mode) bool {
	return h.needsGuard(l, mode) || h.holders.HasStaleConflict(l.entry.Ino, mode)
}

// grantAfterEviction terminates the holders of the lost locks that a newly granted lock conflicts
// with, in the background, and then completes the grant. It cannot be withdrawn in the meantime.
func (h *Host) grantAfterEviction(l *Lock, isConversion bool) {
	w := l.wait
	if !h.delayGrant(l) {
		return
	}
	// The opener stands for the requester, as a script does for its `flock 9`.
	next := cmp.Or(h.processes().Tgid(l.Opener), l.tgid)
	h.holders.EvictConflicts(l.entry.Ino, l.entry.Mode, next, func() {
		switch {
		case l.wait != w: // released or lost meanwhile
		case h.needsGuard(l, l.entry.Mode):
			h.fenceGrant(l, isConversion)
		default:
			h.finishGrant(l, isConversion)
			h.table.NotifyBlocking(&l.entry) // blocking notices were suppressed meanwhile
		}
	})
}

type (
	// Victims are the processes that one host would terminate if the locks on a resource were lost.
	Victims = holders.Victims
	// A Victim is one of them.
	Victim = holders.Victim
)

// HostVictims is one host's answer to FindVictims.
type HostVictims struct {
	Host string
	Victims
	Err error // it does not respond, or its version cannot tell
}

// victimsTimeout is how long to wait for another host's search.
const victimsTimeout = time.Second

// LocalVictims searches this host's processes. It blocks.
func (h *Host) LocalVictims(ino uint64) Victims {
	began := time.Now() // the clock of the history
	victims := h.holders.FindVictims(ino)
	victims.Time = began
	return victims
}

// FindVictims asks each host that holds a resource, and this one, which may know of a lost lock.
// The answers are sorted by host.
func (h *Host) FindVictims(c *Call, ino uint64) []HostVictims {
	c.ParkOnce()
	h.AskForHolders(c, ino)
	hosts := []string{h.cfg.Name}
	for _, l := range h.NewLister().Locks(ino) {
		if !l.IsOrphan() && !l.IsMember() {
			hosts = append(hosts, l.Host)
		}
	}
	slices.Sort(hosts)
	hosts = slices.Compact(hosts)

	ctx, cancel := context.WithTimeout(context.Background(), victimsTimeout)
	defer cancel()
	answers := make([]HostVictims, len(hosts))
	var asking sync.WaitGroup
	for i, host := range hosts {
		a := &answers[i]
		a.Host = host
		asking.Go(func() {
			if host == h.cfg.Name {
				a.Victims = h.LocalVictims(ino)
			} else {
				a.Victims, a.Err = h.cfg.Log.FindVictims(ctx, host, ino)
			}
		})
	}
	asking.Wait()
	return answers
}
