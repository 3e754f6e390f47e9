package sim

import (
	"cmp"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/lease"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// beginTakeOver starts a reload by pausing the host's grants. A moment later, either a new daemon
// takes over or the current one resumes.
func (h *host) beginTakeOver() {
	if h.isHandingOver {
		return
	}
	h.setHandingOver(true)
	h.schedule(h.s.randomTime(second/20), func() {
		h.takeOver()
		h.setHandingOver(false)
	})
}

func (h *host) setHandingOver(on bool) {
	h.tickIfDue()
	h.flush()
	h.isHandingOver, h.needsCheck = on, true
	h.table.SetPaused(on)
	h.flush()
}

// checkPause fails the test if k's request was granted while its host had paused grants for a
// reload.
func (k *lock) checkPause() {
	if h := k.proc.h; h.isHandingOver && k.isPausable {
		h.s.failf("%s: %v is granted while the table is paused", h.name, k)
	}
	k.isPausable = false // a persistent lock's Granted event may come during a later pause
}

// takeOver simulates a reload: it replaces the host's table with a new one that continues the
// session, with all its locks and waiting requests. Processes notice nothing. Like the real daemon,
// it does not reload while a process is waiting for a command's result.
func (h *host) takeOver() {
	s := h.s
	if h.session == 0 || slices.ContainsFunc(h.procs, func(p *proc) bool { return p.awaitsAnswer }) {
		return
	}
	h.tickIfDue()
	h.flush()
	if h.session == 0 || h.table.IsChangingRecords() {
		return
	}

	s.TakeOvers++
	s.tracef("%s: a new daemon takes over", h.name)
	type heldLock struct {
		*lock
		held table.HeldLockHandover
	}
	type request struct {
		*lock
		flags    queue.Flags
		converts bool
	}

	var held []heldLock
	var waiting []request
	for l := range h.table.AllLocks() {
		k := l.User.(*lock)
		if l.IsHeld() {
			held = append(held, heldLock{k, l.Export()})
		}
		if l.IsWaiting() {
			waiting = append(waiting, request{k, l.Flags, l.IsHeld()})
		}
	}
	slices.SortFunc(waiting, func(a, b request) int { return cmp.Compare(a.since, b.since) })

	var unanswered []*statepb.Command
	for _, p := range h.unacked {
		unanswered = append(unanswered, p.cmd)
	}
	hostLocks := h.table.ExportHostLocks()

	h.newTable()
	h.isHandingOver = false
	h.table.ImportSession(h.session, h.view, hostLocks, unanswered)
	h.lease = lease.Resume(h.session, time.Duration(h.ttl), lease.Renewal{SentAt: h.lease.Start(), Now: h.localTime()})
	h.publishLease()

	for _, x := range held {
		x.Lock = table.Lock{Ino: x.Ino, PID: x.PID, UID: x.UID, User: x.lock, OutlivesName: x.OutlivesName}
		if !h.table.RestoreLock(&x.Lock, x.held) {
			s.failf("%s: %v had %v, and the host does not", h.name, x.lock, x.held.Mode)
		}
	}

	for _, x := range waiting {
		if !x.converts {
			x.Lock = table.Lock{Ino: x.Ino, PID: x.PID, UID: x.UID, User: x.lock, OutlivesName: x.OutlivesName}
		}
		own := x.findOwn(x.wantedMode)
		if x.converts {
			h.table.Convert(&x.Lock, x.wantedMode, x.flags, own)
		} else {
			h.table.Request(&x.Lock, x.wantedMode, x.flags, own)
		}
	}

	h.table.FinishReload(h.view)
	h.needsCheck = true
	h.flush()
}
