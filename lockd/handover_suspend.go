// How a host comes to a stop, so that the next run of its daemon can take over. handover.go has the
// order of the steps.

package lockd

import (
	"context"
	"fmt"
)

// AwaitFreshLease waits, while the host serves, until at most a third of the session's time to live
// has passed since the last renewal. The rest must last for the hand-over and for the first renewal
// by the next run. Without this wait, runs that follow each other quickly would all end before they
// see their renewals, and the session would be lost. It also waits for the holders that are being
// ended, which may need the mounts for that. It must not be called during Suspend.
func (h *Host) AwaitFreshLease(ctx context.Context) error {
	if !h.awaitHolderTasks(ctx) {
		return fmt.Errorf("%s: %w", terminationInProgress, context.Cause(ctx))
	}
	progress := make(chan struct{}, 1)
	h.progressSignal.Store(&progress)
	defer h.progressSignal.Store(nil)
	for ttl := h.SessionTTL(); h.LeaseLeft() < ttl-ttl/leaseMarginDivisor-ttl/3; {
		select {
		case <-progress:
		case <-ctx.Done():
			return fmt.Errorf("the cluster does not renew the session of this host: %w", context.Cause(ctx))
		}
	}
	return nil
}

// PauseGrants keeps every waiting request for a lock waiting until ResumeGrants, also a request
// that begins to wait later. Tries, requests for NL and all other operations go on.
func (h *Host) PauseGrants() { h.setPaused(true) }

// ResumeGrants ends PauseGrants. Without a pause it does nothing.
func (h *Host) ResumeGrants() { h.setPaused(false) }

func (h *Host) setPaused(paused bool) {
	h.lockAndUpdateTime()
	defer h.unlock()
	h.table.SetPaused(paused)
}

// Suspend stops the host: it grants, proposes and applies nothing until Resume. First it waits
// until no caller waits for an answer of the log. Until Resume or Abandon only the methods for a
// handover may be called, and those that take no mutex; all others block. After an error the host
// goes on, and the error says what it waited for.
func (h *Host) Suspend(ctx context.Context) error {
	progress := make(chan struct{}, 1)
	h.progressSignal.Store(&progress)
	defer h.progressSignal.Store(nil)
	h.reporter.isPaused.Store(true)
	defer h.reporter.isPaused.Store(false)
	for {
		h.applyMu.Lock()
		h.mu.Lock()
		obstacle, err := h.suspendBlocker()
		if obstacle == "" && err == nil {
			h.recorder.WriteLocked() // the next run goes on with it
			return nil
		}
		h.isSuspending = true // so that the next line does not wake this loop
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

const terminationInProgress = "the former holder of a lock is being ended"

// suspendBlocker returns what must end before the host can be suspended, or "".
func (h *Host) suspendBlocker() (obstacle string, err error) {
	h.mu.AssertHeld()
	p := &h.proposer
	switch {
	case h.phase == phaseDraining:
		return "", ErrDraining
	case h.phase != phaseRunning:
		return "", ErrClosed
	case h.session.id() == 0 || p.formerQueue != nil || len(p.sessionlessCommands) > 0 || h.cfg.Now() >= h.session.lease.end:
		return "the host waits for a session", nil
	case len(p.control) > 0 || p.isProposing.Load():
		return "commands are being proposed", nil
	case h.notifier.queuedCount() > 0 || h.notifier.isDelivering:
		return "notices are being delivered", nil
	case h.hasDeferredWork():
		return "many locks are being granted or notified", nil
	case h.revocations > 0:
		return "a lock is being taken away", nil
	case h.holders.taskCount > 0:
		return terminationInProgress, nil
	case h.table.IsChangingRecords():
		return "a persistent lock is being recorded", nil
	case h.reporter.isSending:
		return "locks are being reported", nil
	}
	for x := range p.queue.All() {
		if x.IsAwaited() || x.OnLateResult != nil {
			return "a request waits for the cluster", nil
		}
	}
	// interrupted requests are not handed over, so they lose their places
	for t := range h.table.AllLocks() {
		l := t.User.(*Lock)
		if g := l.unclaimedGrant(); g != nil {
			h.cancelInterrupted(l, g)
		} else if l.wait != nil && l.wait.interrupted != nil {
			h.cancelInterrupted(l, l.wait.interrupted)
		}
	}
	h.notifier.remote.flush()
	h.collectTableOutput()
	if h.notifier.queuedCount() > 0 {
		return "notices are being delivered", nil
	}
	return "", nil
}

// Resume ends a suspension, after which this host continues its work.
func (h *Host) Resume() {
	h.unlock()
	h.applyMu.Unlock()
}

// Abandon ends a suspended host for good: another run continues its session. It proposes nothing
// any more, and every method fails.
func (h *Host) Abandon() {
	h.closeOnce.Do(func() {
		h.phase = phaseClosed
		h.proposer.queue, h.proposer.control, h.proposer.sessionlessCommands = nil, nil, nil
		h.session.leaseEnd.Store(0)
		close(h.stopped)
	})
	h.mu.Unlock()
	h.applyMu.Unlock()
}
