// Processes that this host cannot see. If the PID namespace of a process is not contained in that
// of this daemon, the kernel gives 0 as its ID, and nothing can be looked up for it. Its locks work
// as all others. The machine's /proc would not help, because such a request does not say which
// process has made it.
//
// The host cannot tell whether two such locks belong to one process. So no lock counts as the
// requester's own, and each has a number by which listings tell it from the others. But a deadlock
// of such a process with itself looks like a wait for another process that works for long. Such a
// wait continues by default. If Config.UnseenWait is set, it ends with ErrDeadlock after that time.

package lockd

import (
	"log/slog"
	"slices"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// otherNamespaceCounts counts what a host knows of unseen processes.
type otherNamespaceCounts struct {
	requests    uint64 // for locks
	failedWaits uint64 // waits that were ended
	// that was given to an unseen process, also in earlier runs of the daemon with the same session
	lastPseudoPID uint64
}

// noteOtherNamespaceRequest counts a request of an unseen process, and logs the first one. The lock gets a number,
// which it keeps until its release.
func (d *deadlockDetector) noteOtherNamespaceRequest(l *Lock) {
	d.mu.AssertHeld()
	if x := l.ensureRare(); x.pseudoPID == 0 {
		d.otherNamespace.lastPseudoPID++
		x.pseudoPID = d.otherNamespace.lastPseudoPID
	}
	d.otherNamespace.requests++
	if d.otherNamespace.requests > 1 {
		return
	}
	waits := "are never taken for a deadlock, unless --deadlock-wait is given"
	if d.cfg.OtherNamespaceWait > 0 {
		waits = "end with EDEADLK after " + d.cfg.OtherNamespaceWait.String()
	}
	d.notifier.logLater(slog.LevelWarn,
		"a process in another PID namespace uses a mount and is not visible here: run the daemon in the PID namespace of the host",
		"values", "marked invalid, unless the writer calls fsync before it closes", "waits", "of such processes for each other "+waits)
}

// OtherNamespaceRequests returns how many requests for locks came from unseen processes.
func (h *Host) OtherNamespaceRequests() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.deadlocks.otherNamespace.requests
}

// blockingGrant is a grant that blocks a wait: of this host, or as another host has reported it.
type blockingGrant struct {
	lock   *Lock
	since  int64 // of the grant
	report state.ReportKey
}

// maxBlockingGrants bounds how many grants are remembered for a wait.
const maxBlockingGrants = 16

// limitOtherNamespaceWait ends the wait of an unseen process once the same grant to an unseen process has
// blocked it for Config.UnseenWait.
func (d *deadlockDetector) limitOtherNamespaceWait(l *Lock, flags queue.Flags) {
	d.mu.AssertHeld()
	if d.cfg.OtherNamespaceWait > 0 && l.entry.PID == 0 && l.wait != nil && !l.wait.hasTimeout && flags&queue.NoDlckWt == 0 {
		d.watchOtherNamespaceWait(l, l.wait, d.otherNamespaceBlockers(l), d.otherNamespace.failedWaits)
	}
}

// watchOtherNamespaceWait looks at a wait again after Config.UnseenWait. before are the grants that blocked
// it at the beginning of that time, and ended is the number of waits that had been ended by then.
// If one more was ended, that may have broken the cycle of this wait, which then gets its full time
// again.
func (d *deadlockDetector) watchOtherNamespaceWait(l *Lock, w *waiter, before []blockingGrant, ended uint64) {
	d.runAfter(d.cfg.OtherNamespaceWait, func() {
		d.mu.Lock()
		defer d.unlock()
		if l.wait != w {
			return
		}
		now := d.otherNamespaceBlockers(l)
		i := slices.IndexFunc(now, func(o blockingGrant) bool { return slices.Contains(before, o) })
		if i < 0 || w.interrupted != nil || ended != d.otherNamespace.failedWaits {
			d.watchOtherNamespaceWait(l, w, now, d.otherNamespace.failedWaits)
			return
		}
		d.otherNamespace.failedWaits++
		d.failOtherNamespaceWait(l, now[i])
	})
}

// otherNamespaceBlockers returns the grants to unseen processes that block a wait.
func (d *deadlockDetector) otherNamespaceBlockers(l *Lock) (found []blockingGrant) {
	others := false
	for b := range d.table.Blockers(&l.entry, maxScannedBelow) {
		others = others || b.Host
		if b.Lock == nil || b.Waiting || b.Lock.PID != 0 || b.Lock.Flags&queue.NoDlckBlk != 0 {
			continue
		}
		if found = append(found, blockingGrant{lock: b.Lock.User.(*Lock), since: b.Lock.Since}); len(found) == maxBlockingGrants {
			return found
		}
	}
	if !others {
		return found
	}
	for r := range d.View().Reports(l.entry.WaitsAt()) {
		if r.IsWait() || r.PID != 0 || r.Session == d.session.id() || r.Flags&queue.NoDlckBlk != 0 || queue.Compatible(r.Mode, l.entry.Wanted) {
			continue
		}
		if found = append(found, blockingGrant{report: r.ReportKey}); len(found) == maxBlockingGrants {
			break
		}
	}
	return found
}

// failOtherNamespaceWait ends a wait that may be a deadlock.
func (d *deadlockDetector) failOtherNamespaceWait(l *Lock, by blockingGrant) {
	if by.lock != nil {
		d.failYoungerWait(l, by.lock)
		return
	}
	n := d.lockNotice(notice.Deadlock, l)
	n.By, n.Wanted, n.Reason = d.identityOf(l), l.wait.mode, "victim"
	d.notifier.notifyListener(l, n)
	d.notifier.publish(n)
	d.brokenCount++
	d.host.withdrawRequest(l, l.wait, ErrDeadlock)
}
