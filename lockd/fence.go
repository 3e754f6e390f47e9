// Fenced locks. The guard (guard.go) knows the holder before the grant returns. holder_end.go has
// the end of a holder, fenced_ranges.go the byte ranges, fence_change.go the changes of fences.
//
//	the table grants ──► fenceGrant ── Guard.Hold ──┬─ nil ────► finishGrant
//	                                                └─ error ──► the grant is undone, ErrCannotFence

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

// holderRegistry has what a host knows of the holders that end when they lose their lock: the guard
// kills them, or they have announced a grace.
type holderRegistry struct {
	hasFenced atomic.Bool // there has been a fenced holder; for readers without the mutex
	closes    heirCloseTimes

	// Guarded by core.mu.
	lastID uint64
	ranges map[rangeHolderKey]*rangeHolder
	// calls of the guard that are under way, and holders that are being ended
	taskCount   int
	tasksDone   chan struct{} // closed when pending falls to 0
	lastRefusal string        // the last reason in the log, and when it was logged
	refusedAt   int64
}

// refusalLogInterval is the time between two log lines with the same reason for a refusal.
const refusalLogInterval = time.Minute

var errHolderInOtherNamespace = errors.New("its daemon cannot see the process; run the daemon in the PID namespace of the host")

// fencedHolder returns the holder that the guard knows for a lock, or nil. The caller holds
// core.mu.
func (l *Lock) fencedHolder() *FencedHolder {
	if l.rare == nil {
		return nil
	}
	return l.rare.fencedHolder
}

// isFencing reports whether the table has granted the lock, and the grant waits for the guard.
func (l *Lock) isFencing() bool { return l.wait != nil && l.wait.isFencing }

// needsGuard reports whether the guard has to learn of the holder before a lock gets a mode.
func (h *Host) needsGuard(l *Lock, mode queue.Mode) bool {
	return h.View().FenceOf(l.entry.Ino, mode) != state.NoFence && (l.rare == nil || l.rare.fencedHolder == nil && !l.rare.isInternal)
}

// describeHolder returns a holder of a resource, without its ID and its process.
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

// describeLockHolder is describeHolder for a lock and its first requester.
func (h *Host) describeLockHolder(l *Lock, mode queue.Mode) FencedHolder {
	x := h.describeHolder(l.entry.Ino, mode, l.entry.UID)
	x.File, x.PID, x.Opener, x.Opened = l.File, l.tgid, l.Opener, l.Opened
	return x
}

// nextID returns the ID of a new holder. The ID is never below the present time, so it differs from
// those of earlier runs.
func (hs *holderRegistry) nextID(now int64) uint64 {
	hs.hasFenced.Store(true)
	hs.lastID = max(hs.lastID+1, uint64(now))
	return hs.lastID
}

// callGuard calls Guard.Check or Guard.Hold, unless the host cannot see the process.
func callGuard(ask func(FencedHolder) error, x FencedHolder) error {
	if x.PID == 0 {
		return errHolderInOtherNamespace
	}
	return ask(x)
}

// checkFence returns the error for a request whose holder this host cannot fence.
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

// refuseHolder returns the error for the guard's reason, which may be nil. It logs the reason,
// since the program gets only an errno.
func (h *Host) refuseHolder(x *FencedHolder, reason error) error {
	h.mu.AssertHeld()
	if reason == nil {
		return nil
	}
	hs, text, now := &h.holders, reason.Error(), h.cfg.Now()
	if text != hs.lastRefusal || now-hs.refusedAt >= int64(refusalLogInterval) {
		hs.lastRefusal, hs.refusedAt = text, now
		h.notifier.logLater(slog.LevelWarn, "lock refused: this host cannot fence its holder",
			"path", x.Path, "fence", x.Fence.String(), "pid", x.PID, "why", text)
	}
	// %s, so that fs does not take an errno in the reason for that of the request
	return fmt.Errorf("%w: %s", ErrCannotFence, text)
}

// ExplainFence returns the fence of a lock in EX, and the reason if the caller would be refused for
// it.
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

// fenceGrant tells the guard of a lock that the table has granted, and then ends its wait. Until
// then the request cannot be withdrawn.
func (h *Host) fenceGrant(l *Lock, isConversion bool) {
	w := l.wait
	switch {
	case !l.entry.IsHeld(): // the event Lost follows
		return
	case w.interrupted != nil: // the guard could kill a process that never claims the grant
		h.undoGrant(l, ErrInterrupted)
		return
	}
	w.isFencing, l.ensureRare().isAdopting = true, w.isAdoption
	w.markActive()
	h.reporter.removeWait(&w.report)
	x := h.describeLockHolder(l, l.entry.Mode)
	x.ID, x.Token, x.Requested = h.holders.nextID(h.cfg.Now()), l.entry.Token, cmp.Or(time.Duration(w.report.since), x.Requested)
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
			l.ensureRare().fencedHolder, l.rare.isAdopting = &x, false
			h.checkMissedClose(&x, asked)
			if w.isAdoption && !w.isPersistent {
				h.table.EndPersistence(&l.entry)
			}
			h.finishGrant(l, isConversion)
			h.table.NotifyBlocking(&l.entry) // there were no notices meanwhile
		case err == nil: // released or lost meanwhile
			h.forgetHolder(x.ID)
		}
	})
}

// registerHolder calls Guard.Hold, and returns the time of that call.
func (h *Host) registerHolder(x *FencedHolder) (asked time.Duration, err error) {
	h.mu.AssertNotHeld()
	asked = h.Now()
	x.MayBeDetached = h.holders.closes.mayHaveClosed(x, x.Opened)
	return asked, callGuard(h.cfg.Guard.Register, *x)
}

// checkMissedClose tells the guard if an heir may have closed the holder's descriptor since the
// guard was asked. NoteClose did not know the holder during that time.
func (h *Host) checkMissedClose(x *FencedHolder, asked time.Duration) {
	if id := x.ID; h.holders.closes.mayHaveClosed(x, asked) {
		h.goHolderTask(func() { h.cfg.Guard.NoteMissedClose(id) })
	}
}

// undoGrant takes back a grant of which the requester does not know, and ends its wait with an
// error.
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

// dropUnneededFence lets the guard forget a holder whose lock was converted to a mode without a
// fence.
func (h *Host) dropUnneededFence(l *Lock) {
	if x := l.fencedHolder(); x != nil && h.View().FenceOf(l.entry.Ino, l.entry.Mode) == state.NoFence {
		l.rare.fencedHolder = nil
		h.forgetHolder(x.ID)
	}
}

// forgetHolder tells the guard of a holder that has given its lock up, or never got it.
func (h *Host) forgetHolder(id uint64) {
	h.goHolderTask(func() { h.cfg.Guard.Release(id) })
}

// NoteHeirClose says that a thread closes the descriptor of a lock that it has not opened. The lock
// need not be held. NoteHeirClose comes before NoteClose, and takes no lock.
func (h *Host) NoteHeirClose(l *Lock) { h.holders.closes.slot(l.Opened).Store(int64(h.Now())) }

// heirCloseTimes has the time of the last NoteHeirClose for each descriptor, by the time of its open. A
// field for that would make every Lock larger. Several descriptors may share an element, which at
// worst causes a needless search.
type heirCloseTimes [1021]atomic.Int64

func (c *heirCloseTimes) slot(opened time.Duration) *atomic.Int64 {
	return &c[uint64(opened)%uint64(len(c))]
}

// mayHaveClosed reports whether an heir may have closed the descriptor of a holder since a time.
func (c *heirCloseTimes) mayHaveClosed(x *FencedHolder, since time.Duration) bool {
	return x.Opened != 0 && time.Duration(c.slot(x.Opened).Load()) >= since
}

// HasFencedHolders reports whether NoteClose may have anything to do. It takes no lock.
func (h *Host) HasFencedHolders() bool { return h.holders.hasFenced.Load() }

// NoteClose tells the guard that the caller closes a descriptor of a file, which has the lock l and
// the byte ranges of some owners. It may wait for the guard if one of these is fenced, or if its
// holder is being ended: that holder can still fork.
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
		if x != nil && x.ID != 0 && (x.isRegistered() || x.termination != nil) && !slices.Contains(ids, x.ID) {
			ids = append(ids, x.ID)
		}
	}
	h.unlock()
	for _, id := range ids {
		c.ParkOnce()
		h.cfg.Guard.NoteClose(id, c.PID)
	}
}

// importFencedHolder takes a fenced holder over from the run before.
func (h *Host) importFencedHolder(x FencedHolder) {
	h.holders.nextID(int64(x.ID))
	h.cfg.Guard.ImportHolder(x)
}
