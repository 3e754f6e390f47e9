// This file grants fenced locks. The holder is registered with the guard (guard.go) before the
// grant returns. See also holder_termination.go for terminating holders, fenced_ranges.go for byte
// ranges, and fence_change.go for changing a fence.
//
//	the table grants ──► fenceGrant ── Guard.Register ──┬─ nil ────► finishGrant
//	                                                    └─ error ──► undoGrant, ErrCannotFence

package lockd

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// holderRegistry tracks the holders that must terminate if they lose their lock: fenced holders,
// which the guard kills, and holders that have promised to stop within a grace period.
type holderRegistry struct {
	hasFenced atomic.Bool // set once any fenced holder has existed; read without the mutex
	closes    heirCloseTimes

	// Guarded by core.mu.
	lastID uint64
	ranges map[rangeHolderKey]*rangeHolder
	// taskCount is the number of guard calls and holder terminations in progress.
	taskCount   int
	tasksDone   chan struct{} // closed when taskCount drops to 0
	lastRefusal string        // the last refusal reason logged, at time refusedAt
	refusedAt   int64
}

// refusalLogInterval is the minimum time between two log messages with the same refusal reason.
const refusalLogInterval = time.Minute

var errHolderInOtherNamespace = errors.New("its daemon cannot see the process; run the daemon in the PID namespace of the host")

// fencedHolder returns the holder registered with the guard for l, or nil. The caller must hold
// core.mu.
func (l *Lock) fencedHolder() *FencedHolder {
	if l.rare == nil {
		return nil
	}
	return l.rare.fencedHolder
}

// isFencing reports whether the table has granted the lock but its holder is still being registered
// with the guard.
func (l *Lock) isFencing() bool { return l.wait != nil && l.wait.isFencing }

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

// describeHolder returns a FencedHolder for a lock on ino. The caller fills in its ID and process.
func (h *Host) describeHolder(ino uint64, mode queue.Mode, uid uint32) FencedHolder {
	v := h.View()
	x := FencedHolder{
		Session: h.Session(), Fence: v.FenceOf(ino, mode), Ino: ino, Path: v.Path(ino), Mode: mode, UID: uid, Requested: h.Now(),
	}
	if n := v.Node(ino); n != nil {
		x.Parent = n.Parent
	}
	return x
}

// describeLockHolder returns a FencedHolder that describes l's descriptor and process. It leaves
// the ID field unset.
func (h *Host) describeLockHolder(l *Lock, mode queue.Mode) FencedHolder {
	x := h.describeHolder(l.entry.Ino, mode, l.entry.UID)
	x.File = l.File
	x.PID = l.tgid
	x.Opener = l.Opener
	x.Opened = l.Opened
	return x
}

// nextID returns an ID for a new holder. IDs are never lower than the current CLOCK_BOOTTIME, so
// they do not collide with those of earlier daemon processes.
func (hs *holderRegistry) nextID(now int64) uint64 {
	hs.hasFenced.Store(true)
	hs.lastID = max(hs.lastID+1, uint64(now))
	return hs.lastID
}

// callGuard calls the given method, Guard.Check or Guard.Register, for a holder. If the holder is
// in another PID namespace, callGuard returns an error without calling the guard.
func callGuard(ask func(FencedHolder) error, x FencedHolder) error {
	if x.PID == 0 {
		return errHolderInOtherNamespace
	}
	return ask(x)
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
	return h.refuseHolder(&x, callGuard(h.cfg.Guard.Check, x))
}

// refuseHolder wraps the guard's reason in ErrCannotFence, or returns nil if reason is nil. It also
// logs the reason, because the requesting program sees only an errno.
func (h *Host) refuseHolder(x *FencedHolder, reason error) error {
	h.mu.AssertHeld()
	if reason == nil {
		return nil
	}
	hs := &h.holders
	text := reason.Error()
	now := h.cfg.Now()
	if text != hs.lastRefusal || now-hs.refusedAt >= int64(refusalLogInterval) {
		hs.lastRefusal = text
		hs.refusedAt = now
		h.notifier.logLater(slog.LevelWarn, "lock refused: this host cannot fence its holder",
			"path", x.Path, "fence", x.Fence.String(), "pid", x.PID, "why", text)
	}
	// Use %s rather than %w, so that fs does not return an errno from the reason to the program.
	return fmt.Errorf("%w: %s", ErrCannotFence, text)
}

// ExplainFence returns the fence that would apply if the caller locked ino in EX. If the guard
// would refuse that lock, the error says why.
func (h *Host) ExplainFence(c *Call, ino uint64) (fence state.Fence, refusal error) {
	x := h.describeHolder(ino, queue.EX, c.UID)
	if x.Fence == state.NoFence {
		return x.Fence, nil
	}
	if c.PID != 0 {
		x.PID = h.processes().Tgid(c.PID)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return x.Fence, callGuard(h.cfg.Guard.Check, x)
}

// fenceGrant registers the holder of a newly granted lock with the guard, in the background, and
// then wakes the requester. The request cannot be withdrawn in the meantime.
func (h *Host) fenceGrant(l *Lock, isConversion bool) {
	w := l.wait
	switch {
	case !l.entry.IsHeld(): // a table.Lost event follows
		return
	case w.interrupted != nil: // the guard might kill a process that never claims the grant
		h.undoGrant(l, ErrInterrupted)
		return
	}

	w.isFencing = true
	l.ensureRare().isAdopting = w.isAdoption
	w.markActive()
	h.reporter.removeWait(&w.report)
	x := h.describeLockHolder(l, l.entry.Mode)
	x.ID = h.holders.nextID(h.cfg.Now())
	x.Token = l.entry.Token
	x.Requested = cmp.Or(time.Duration(w.report.since), x.Requested)

	h.goHolderTask(func() {
		if w.converter != 0 {
			x.PID = cmp.Or(h.processes().Tgid(w.converter), x.PID)
		}
		asked, err := h.registerHolder(&x)

		h.lockAndUpdateTime()
		defer h.unlock()
		switch {
		case l.wait == w && err != nil:
			h.undoGrant(l, h.refuseHolder(&x, err))
		case l.wait == w:
			l.ensureRare().fencedHolder = &x
			l.rare.isAdopting = false
			h.checkMissedClose(&x, asked)
			if w.isAdoption && !w.isPersistent {
				h.table.EndPersistence(&l.entry)
			}
			h.finishGrant(l, isConversion)
			h.table.NotifyBlocking(&l.entry) // blocking notices were suppressed while fencing
		case err == nil: // released or lost meanwhile
			h.forgetHolder(x.ID)
		}
	})
}

// registerHolder calls Guard.Register, and returns the time at which the call started.
func (h *Host) registerHolder(x *FencedHolder) (asked time.Duration, err error) {
	h.mu.AssertNotHeld()
	asked = h.Now()
	x.MayBeDetached = h.holders.closes.mayHaveClosed(x, x.Opened)
	return asked, callGuard(h.cfg.Guard.Register, *x)
}

// checkMissedClose alerts the guard when an heir may have closed x's descriptor while
// Guard.Register was running. The asked parameter is the time at which that call started. NoteClose
// misses such a close, because the host records a holder only after Register has returned.
func (h *Host) checkMissedClose(x *FencedHolder, asked time.Duration) {
	if id := x.ID; h.holders.closes.mayHaveClosed(x, asked) {
		h.goHolderTask(func() { h.cfg.Guard.NoteMissedClose(id) })
	}
}

// undoGrant reverts a grant that the requester has not seen yet, and fails the request with err. If
// the request was a conversion, the lock falls back to the strongest mode that is covered by both
// the old mode and the new one.
func (h *Host) undoGrant(l *Lock, err error) {
	held, wasPersistent := l.Mode(), l.wait.isPersistent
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
		h.forgetHolder(x.ID)
	}
}

// forgetHolder unregisters a holder that has given up its lock or never received it. It calls the
// guard in the background.
func (h *Host) forgetHolder(id uint64) {
	h.goHolderTask(func() { h.cfg.Guard.Release(id) })
}

// NoteHeirClose records that l's descriptor is being closed by a thread that did not open it. Call
// it before NoteClose, even if l is not held. It takes no mutex.
func (h *Host) NoteHeirClose(l *Lock) { h.holders.closes.slot(l.Opened).Store(int64(h.Now())) }

// heirCloseTimes is a hash table that records when an heir last closed each descriptor. It avoids
// adding a field to Lock. A descriptor is identified by the time at which it was opened.
//
// After such a close, the guard searches for other processes that share the descriptor. A hash
// collision is harmless, because it only causes an unnecessary search.
type heirCloseTimes [1021]atomic.Int64

func (c *heirCloseTimes) slot(opened time.Duration) *atomic.Int64 {
	return &c[uint64(opened)%uint64(len(c))]
}

// mayHaveClosed reports whether an heir may have closed x's descriptor since the given time. It
// never misses a recorded close, but can return a false positive.
func (c *heirCloseTimes) mayHaveClosed(x *FencedHolder, since time.Duration) bool {
	return x.Opened != 0 && time.Duration(c.slot(x.Opened).Load()) >= since
}

// HasFencedHolders reports whether this host has ever had a fenced holder. If not, callers can skip
// NoteClose. It takes no mutex.
func (h *Host) HasFencedHolders() bool { return h.holders.hasFenced.Load() }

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
	} else if e := l.termination(); e != nil && e.id != 0 {
		ids = append(ids, e.id)
	}
	for _, owner := range rangeOwners {
		x := h.holders.ranges[rangeHolderKey{ino, owner}]
		if x == nil || x.ID == 0 {
			continue
		}
		isKnownToGuard := x.isRegistered() || x.termination != nil
		if isKnownToGuard && !slices.Contains(ids, x.ID) {
			ids = append(ids, x.ID)
		}
	}
	h.unlock()

	for _, id := range ids {
		c.ParkOnce()
		h.cfg.Guard.NoteClose(id, c.PID)
	}
}

// importFencedHolder takes over a fenced holder from the previous daemon during a reload.
func (h *Host) importFencedHolder(x FencedHolder) {
	h.holders.nextID(int64(x.ID))
	h.cfg.Guard.ImportHolder(x)
}
