// This file grants fenced locks. Package holders registers the holder with the guard before the
// grant returns. See also host_termination.go for locks that are lost, and node_changer.go for
// changing a fence.
//
//	the table grants ──► fenceGrant ── Guard.Register ──┬─ nil ────► finishGrant
//	                                                    └─ error ──► undoGrant, ErrCannotFence

package lockd

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/holders"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

type (
	// Guard terminates the holders of fenced locks, even while the daemon is stopped or dead.
	Guard = holders.Guard
	// FencedHolder describes a holder to the Guard.
	FencedHolder = holders.FencedHolder
)

// holdersHost implements holders.Host.
type holdersHost struct{ *Host }

func (h holdersHost) Lock() { h.mu.Lock() }

func (h holdersHost) Unlock() { h.unlock() }

func (h holdersHost) AssertHeld() { h.mu.AssertHeld() }

func (h holdersHost) AssertNotHeld() { h.mu.AssertNotHeld() }

func (h holdersHost) UpdateTime() { h.updateTime() }

func (h holdersHost) Go(f func()) bool {
	h.mu.AssertHeld()
	if h.phase == phaseClosed {
		return false
	}
	h.goroutines.Go(f)
	return true
}

func (h holdersHost) WarnLater(msg string, args ...any) {
	h.mu.AssertHeld()
	h.notifier.logLater(slog.LevelWarn, msg, args...)
}

func (h holdersHost) UnlockRanges(key holders.RangeOwner) { h.ranges.unlockAll(key) }

// needsGuard reports whether l's holder must be registered with the guard before l is granted in
// the given mode.
func (h *Host) needsGuard(l *Lock, mode queue.Mode) bool {
	if h.View().FenceOf(l.entry.Ino, mode) == state.NoFence {
		return false
	}
	isRegistered := l.fencedHolder() != nil
	isInternal := l.rare != nil && l.rare.isInternal
	return !isRegistered && !isInternal
}

// describeLockHolder returns a FencedHolder that describes l's descriptor and process. It leaves
// the ID field unset.
func (h *Host) describeLockHolder(l *Lock, mode queue.Mode) FencedHolder {
	x := h.holders.Describe(l.entry.Ino, mode, l.entry.UID)
	x.File = l.File
	x.PID = l.tgid
	x.Opener = l.Opener
	x.Opened = l.Opened
	return x
}

// checkFence returns ErrCannotFence if the requested lock is fenced and this host would be unable
// to terminate the caller.
func (h *Host) checkFence(c *Call, l *Lock, mode queue.Mode) error {
	if !h.needsGuard(l, mode) {
		return nil
	}
	x := h.describeLockHolder(l, mode)
	if c == nil || c.PID == 0 {
		x.PID = 0
	}
	return h.holders.Check(x)
}

// ExplainFence returns the fence that would apply if the caller locked ino in EX. If the guard
// would refuse that lock, the error says why.
func (h *Host) ExplainFence(c *Call, ino uint64) (fence state.Fence, refusal error) {
	x := h.holders.Describe(ino, queue.EX, c.UID)
	if x.Fence == state.NoFence {
		return x.Fence, h.explainReach(c.PID, ino)
	}
	if c.PID != 0 {
		x.PID = h.processes().Tgid(c.PID)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return x.Fence, h.holders.Explain(x)
}

// fenceGrant registers the holder of a newly granted lock with the guard, in the background, and
// then wakes the requester. The request cannot be withdrawn in the meantime.
func (h *Host) fenceGrant(l *Lock, isConversion bool) {
	w := l.wait
	if !h.delayGrant(l) {
		return
	}
	l.ensureRare().isAdopting = w.fence.isAdoption
	x := h.describeLockHolder(l, l.entry.Mode)
	x.Token = l.entry.Token
	x.Requested = cmp.Or(time.Duration(w.report.since), x.Requested)
	h.holders.Register(x, fencedGrant{host: h, lock: l, wait: w, isConversion: isConversion})
}

// delayGrant keeps the requester of a newly granted lock waiting for the guard. It returns false if
// there is no grant to wait for after all.
func (h *Host) delayGrant(l *Lock) bool {
	w := l.wait
	switch {
	case !l.entry.IsHeld(): // a table.Lost event follows
		return false
	case w.interrupted != nil: // the guard might kill a process because of a grant that nobody claims
		h.undoGrant(l, ErrInterrupted)
		return false
	}
	w.fence.isPending = true
	w.markActive()
	h.reporter.removeWait(&w.report)
	return true
}

// fenceWait describes a grant that is delayed until the guard has been told about the holder. See
// fenceGrant.
type fenceWait struct {
	isPending    bool // granted by the table, but still waiting for the guard
	isAdoption   bool
	isPersistent bool   // persistent before the conversion, or after the adoption
	converter    uint32 // the thread that requested the conversion
}

// fencedGrant implements holders.Grant.
type fencedGrant struct {
	host         *Host
	lock         *Lock
	wait         *waiter
	isConversion bool
}

func (g fencedGrant) CompleteHolder(x *FencedHolder) {
	if g.wait.fence.converter != 0 {
		x.PID = cmp.Or(g.host.processes().Tgid(g.wait.fence.converter), x.PID)
	}
}

func (g fencedGrant) IsPending() bool { return g.lock.wait == g.wait }

func (g fencedGrant) Undo(err error) { g.host.undoGrant(g.lock, err) }

func (g fencedGrant) Finish(x *FencedHolder) {
	h, l := g.host, g.lock
	l.ensureRare().fencedHolder = x
	l.rare.isAdopting = false
	if g.wait.fence.isAdoption && !g.wait.fence.isPersistent {
		h.table.EndPersistence(&l.entry)
	}
	h.finishGrant(l, g.isConversion)
	h.table.NotifyBlocking(&l.entry) // blocking notices were suppressed while fencing
}

// undoGrant reverts a grant that the requester has not seen yet, and fails the request with err. If
// the request was a conversion, the lock falls back to the strongest mode that is covered by both
// the old mode and the new one.
func (h *Host) undoGrant(l *Lock, err error) {
	held, wasPersistent := l.Mode(), l.wait.fence.isPersistent
	h.finishWait(l, err)
	if held == queue.None {
		h.releaseOrOrphan(l)
		l.ensureRare().isAdopting = false
		return
	}
	if !wasPersistent {
		h.table.EndPersistence(&l.entry)
	}
	h.table.Convert(&l.entry, queue.Meet(held, l.entry.Mode), l.entry.Flags&^queue.QueCvt, table.OwnLocks{})
}

// dropUnneededFence unregisters l's holder from the guard if the lock was converted to a mode that
// is not fenced.
func (h *Host) dropUnneededFence(l *Lock) {
	if x := l.fencedHolder(); x != nil && h.View().FenceOf(l.entry.Ino, l.entry.Mode) == state.NoFence {
		l.rare.fencedHolder = nil
		h.holders.Forget(x.ID)
	}
}

// NoteHeirClose records that l's descriptor is being closed by a thread that did not open it. Call
// it before NoteClose, even if l is not held. It takes no mutex.
func (h *Host) NoteHeirClose(l *Lock) { h.holders.NoteHeirClose(l.Opened) }

// HasFencedHolders reports whether this host has ever had a fenced holder. If not, callers can skip
// NoteClose. It takes no mutex.
func (h *Host) HasFencedHolders() bool { return h.holders.HasFenced() }

// NoteClose tells the guard that the caller is closing l's descriptor, which is open on ino. The
// rangeOwners slice lists the owners of the byte ranges taken through that descriptor. NoteClose
// may block if the lock or any of the ranges is fenced.
//
// The closing process may be exiting, so the guard must find its children before they are
// reparented. This applies even while the holder is being terminated, because it can still fork.
func (h *Host) NoteClose(c *Call, l *Lock, ino uint64, rangeOwners []uint64) {
	var ids []uint64
	h.mu.Lock()
	h.revokeIfInGracePeriod(l, ino, rangeOwners)
	if x := l.fencedHolder(); x != nil {
		ids = append(ids, x.ID)
	} else if e := l.termination(); e != nil && e.HolderID() != 0 {
		ids = append(ids, e.HolderID())
	}
	for _, owner := range rangeOwners {
		id := h.holders.RangeHolderID(holders.RangeOwner{Ino: ino, Owner: owner})
		if id != 0 && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	h.unlock()

	for _, id := range ids {
		c.ParkOnce()
		h.cfg.Guard.NoteClose(id, c.PID)
	}
}
