// This file exposes the session and its lease, and gives up all locks when they are lost.

package lockd

import (
	"slices"
	"time"
)

// Name returns the host's name in the cluster.
func (h *Host) Name() string { return h.cfg.Name }

// Session returns the current session's ID, or 0 if there is none.
func (h *Host) Session() uint64 { return h.session.loadID() }

// SessionTTL returns the current session's TTL, or the configured TTL if there is no session.
func (h *Host) SessionTTL() time.Duration { return h.session.ttlOf(h.Session()) }

// CheckLease returns ErrNoQuorum if the lease has expired. As long as the lease is valid, the host
// may use its local state to serve readers that hold no lock.
func (h *Host) CheckLease() error {
	if h.cfg.Now() >= h.session.loadLeaseEnd() {
		return ErrNoQuorum
	}
	return nil
}

// CheckSession returns ErrLost unless session is the current session and its lease is still valid.
// It reads the clock itself.
func (h *Host) CheckSession(session uint64) error {
	// Check the lease first. A lost session never comes back, so if the ID still matches
	// afterwards, the lease belonged to this session.
	if h.CheckLease() != nil || h.Session() != session {
		return ErrLost
	}
	return nil
}

// LeaseLeft returns the time until the lease expires, which is also the longest that the kernel may
// cache anything.
func (h *Host) LeaseLeft() time.Duration {
	return max(0, time.Duration(h.session.loadLeaseEnd()-h.cfg.Now()))
}

// Now returns CLOCK_BOOTTIME, the clock used for locks and leases.
func (h *Host) Now() time.Duration { return time.Duration(h.cfg.Now()) }

// CheckLock returns ErrLost if the lock is lost. It reads the clock itself, so it notices an
// expired lease immediately. Every operation on a descriptor calls it first.
func (h *Host) CheckLock(l *Lock) error {
	// Read l.lost after the other fields. It is set before the mode is cleared and before the next
	// lease starts, so a loss during this call is not missed.
	isHeldPastLease := h.cfg.Now() >= h.session.loadLeaseEnd() && l.mode.Load() != 0
	if isHeldPastLease || l.lost.Load() {
		return ErrLost
	}
	return nil
}

// updateTime passes the current time to the table and returns it. Any method that grants locks must
// call it first, so that nothing is granted under a lease that expired while the daemon was paused.
func (h *Host) updateTime() int64 {
	now := h.cfg.Now()
	if h.session.isCheckDue(now) {
		h.session.advanceTime(now)
	}
	h.table.SetTime(now)
	return now
}

// lockAndUpdateTime acquires the mutex and calls updateTime, so that the caller never sees locks
// whose lease has expired.
func (h *Host) lockAndUpdateTime() {
	h.mu.Lock()
	h.updateTime()
}

// loseLocks implements sessionHost.
func (h *Host) loseLocks(why string) (holdersDead <-chan struct{}) {
	h.table.EndSession()
	h.collectTableOutput()
	h.proposer.retireQueue()
	h.holders.RevokeAllRanges(why)

	h.ranges.loseSession()
	h.remoteNotices.clear()
	h.reporter.reset()
	for _, f := range h.onLost {
		h.notifier.callLater(f)
	}
	return h.holders.TasksDone() // only now have all terminations been started
}

// InstanceID returns the ID of this daemon instance, which is preserved across reloads. Every
// session that the instance opens records the ID, in the high 32 bits of its Nonce field.
func (h *Host) InstanceID() uint32 { return h.session.instanceID() }

// InstancesWithSessions returns those of the given instance IDs that still have a session under
// this host's name.
func (h *Host) InstancesWithSessions(runs []uint32) (alive []uint32) {
	for s := range h.View().Sessions() {
		if run := instanceOf(s.Nonce); s.Host == h.cfg.Name && slices.Contains(runs, run) && !slices.Contains(alive, run) {
			alive = append(alive, run)
		}
	}
	return alive
}

// CloseUnusedSessions closes the sessions of the given earlier daemon instances. The caller asserts
// that no process uses those instances' mounts. The argument replaces Config.UnusedInstances, and
// the exceptions documented there apply: for example, a session with fenced locks is left to
// expire. The call has no effect unless the host is running.
func (h *Host) CloseUnusedSessions(runs []uint32) {
	h.mu.Lock()
	defer h.unlock()
	if h.phase == phaseRunning {
		h.session.closeUnused(runs)
	}
}
