// This file suspends the host and exports its state for a new daemon. See handover.go for the
// steps.

package lockd

import (
	"context"
	"fmt"

	"github.com/lockfs/lockfs/lockd/internal/lease"
)

// AwaitFreshLease blocks until enough of the lease remains for a reload. The last renewal must be
// no older than a third of the session TTL, to leave time for the handover and the new daemon's
// first renewal. Without this wait, a rapid series of reloads could prevent all renewals and lose
// the session.
//
// AwaitFreshLease also waits for holders that are being terminated, because they may need the
// mounts in order to exit. The host keeps serving in the meantime. Do not call AwaitFreshLease
// during Suspend.
func (h *Host) AwaitFreshLease(ctx context.Context) error {
	if !h.holders.AwaitTasks(ctx) {
		return fmt.Errorf("%s: %w", terminationInProgress, context.Cause(ctx))
	}
	progress := make(chan struct{}, 1)
	h.progressSignal.Store(&progress)
	defer h.progressSignal.Store(nil)
	for ttl := h.SessionTTL(); h.LeaseLeft() < lease.Duration(ttl)-ttl/3; {
		select {
		case <-progress:
		case <-ctx.Done():
			return fmt.Errorf("the cluster is not renewing this host's session: %w", context.Cause(ctx))
		}
	}
	return nil
}

// PauseGrants keeps the host from granting blocking lock requests until ResumeGrants is called.
// Try-locks, NL requests and all other operations continue.
func (h *Host) PauseGrants() { h.setPaused(true) }

// ResumeGrants undoes PauseGrants. It does nothing if grants are not paused.
func (h *Host) ResumeGrants() { h.setPaused(false) }

func (h *Host) setPaused(paused bool) {
	h.lockAndUpdateTime()
	defer h.unlock()
	h.table.SetPaused(paused)
}

// Suspend waits for in-flight work to finish and then freezes the host, which grants, proposes and
// applies nothing until Resume or Abandon. It returns with the host's mutexes held, so every method
// blocks except the handover methods and those that take no mutex. If Suspend fails, the host keeps
// running, and the error says what Suspend was waiting for.
func (h *Host) Suspend(ctx context.Context) error {
	progress := make(chan struct{}, 1)
	h.progressSignal.Store(&progress)
	defer h.progressSignal.Store(nil)
	h.reporter.setPaused(true)
	defer h.reporter.setPaused(false)

	for {
		h.applyMu.Lock()
		h.mu.Lock()
		obstacle, err := h.suspendBlocker()
		if obstacle == "" && err == nil {
			h.recorder.WriteLocked() // flush the history, which the new daemon continues
			return nil
		}

		h.isSuspending = true // keep our own unlock from signaling progress
		h.unlock()
		h.applyMu.Unlock()
		if err != nil {
			return err
		}
		select {
		case <-progress:
		case <-ctx.Done():
			return fmt.Errorf("%s: %w", obstacle, context.Cause(ctx))
		}
	}
}

const terminationInProgress = "the previous holder of a lock is being terminated"

// suspendBlocker describes what still prevents the host from being suspended, or returns "" if
// nothing does.
func (h *Host) suspendBlocker() (obstacle string, err error) {
	h.mu.AssertHeld()
	switch {
	case h.phase == phaseDraining:
		return "", ErrDraining
	case h.phase != phaseRunning:
		return "", ErrClosed
	case !h.session.isUsable() || h.proposer.hasCommandsOutsideSession():
		return "the host is waiting for a session", nil
	case h.proposer.isBusy():
		return "commands are being proposed", nil
	case !h.notifier.isIdle():
		return "notices are being delivered", nil
	case h.hasDeferredWork():
		return "many locks are being granted or notified", nil
	case h.revocations > 0:
		return "a lock is being revoked", nil
	case h.holders.TasksDone() != nil:
		return terminationInProgress, nil
	case h.table.IsChangingRecords():
		return "a persistent lock is being recorded", nil
	case h.reporter.isBusy():
		return "locks are being reported", nil
	case h.proposer.hasAwaitedCommands():
		return "a request is waiting for the cluster", nil
	}

	// Interrupted requests are not handed over, so they lose their queue positions.
	h.cancelAllInterrupted()

	h.remoteNotices.flush()
	h.collectTableOutput()
	if !h.notifier.isIdle() {
		return "notices are being delivered", nil
	}
	return "", nil
}

func (h *Host) cancelAllInterrupted() {
	for t := range h.table.AllLocks() {
		l := t.User.(*Lock)
		if g := l.unclaimedGrant(); g != nil {
			h.cancelInterrupted(l, g)
		} else if l.wait != nil && l.wait.interrupted != nil {
			h.cancelInterrupted(l, l.wait.interrupted)
		}
	}
}

// Resume undoes Suspend, and the host continues normally.
func (h *Host) Resume() {
	h.unlock()
	h.applyMu.Unlock()
}

// Abandon permanently stops a suspended host whose session the new daemon has taken over. The host
// proposes nothing more, and all further operations fail.
func (h *Host) Abandon() {
	h.holders.Retire()
	h.closeOnce.Do(func() {
		h.phase = phaseClosed
		h.proposer.abandon()
		h.session.stopLease()
		close(h.stopped)
	})
	h.mu.Unlock()
	h.applyMu.Unlock()
}

// Export returns the host's state for the new daemon. The host must be suspended.
func (h *Host) Export() Handover {
	x := Handover{
		HostLocks:    h.table.ExportHostLocks(),
		LastOrder:    h.lastOrder,
		Leaving:      make(map[uint64][]LockHandover),
		FencedRanges: h.holders.ExportRanges(),
		Roster:       h.holders.ExportTable(),
		Members:      h.members.Export(),
	}
	h.session.exportTo(&x)
	h.proposer.exportTo(&x)
	h.notifier.exportTo(&x)
	h.remoteNotices.exportTo(&x)
	h.reporter.exportTo(&x)
	h.threads.exportTo(&x)
	h.deadlocks.exportTo(&x)
	x.Authorships, x.ShownWriters = h.holderQueries.Export()
	h.drain.exportTo(&x)

	for t := range h.table.AllLocks() {
		switch l := t.User.(*Lock); {
		case t.IsBecomingOrphan():
			x.Leaving[t.Ino] = append(x.Leaving[t.Ino], l.Export())
		case l.wait == nil:
		case !l.async:
			x.Waits = append(x.Waits, WaitHandover{
				Thread: l.wait.tid, Ino: t.Ino, Since: l.wait.report.since, ReportID: l.wait.report.id, IsLate: l.lateGrant().IsLate,
			})
		}
	}
	h.ranges.exportTo(&x)
	return x
}
