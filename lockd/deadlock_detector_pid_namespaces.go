// This file handles processes in another PID namespace. If a process's namespace is not nested in
// the daemon's, the kernel reports its PID as 0. Its locks work normally, but nothing about it can
// be looked up. Access to the machine's /proc would not help, because the request does not identify
// the process.
//
// The host cannot tell whether two such locks belong to the same process. None of them counts as
// the requester's own, and each gets a pseudo-PID that distinguishes it in listings. As a result, a
// self-deadlock looks just like a long wait for another process. By default the wait continues. If
// Config.OtherNamespaceWait is set, it fails with ErrDeadlock after that time.

package lockd

import (
	"log/slog"
	"slices"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// otherNamespaceCounts holds the host's counters for processes in other PID namespaces.
type otherNamespaceCounts struct {
	requests    uint64 // lock requests from such processes
	failedWaits uint64 // waits failed after Config.OtherNamespaceWait
	// lastPseudoPID is the most recently assigned pseudo-PID, and is preserved across reloads. A
	// pseudo-PID is a made-up ID for a process that the daemon cannot see because it is in another
	// PID namespace.
	lastPseudoPID uint64
}

// noteOtherNamespaceRequest counts a request from another PID namespace, and gives the lock a
// pseudo-PID that it keeps until it is released. The first such request logs a warning.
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
	waits := "are never treated as a deadlock unless --deadlock-wait is set"
	if d.cfg.OtherNamespaceWait > 0 {
		waits = "fail with EDEADLK after " + d.cfg.OtherNamespaceWait.String()
	}
	d.notifier.logLater(slog.LevelWarn,
		"a process in another PID namespace uses a mount and is not visible here: run the daemon in the PID namespace of the host",
		"values", "marked invalid, unless the writer calls fsync before it closes", "waits", "between such processes "+waits)
}

func (d *deadlockDetector) otherNamespaceRequests() uint64 { return d.otherNamespace.requests }

func (d *deadlockDetector) exportTo(x *Handover) { x.LastUnseen = d.otherNamespace.lastPseudoPID }

func (d *deadlockDetector) importFrom(x *Handover) { d.otherNamespace.lastPseudoPID = x.LastUnseen }

// blockingGrant identifies a held lock that blocks a request, so that a later check can tell
// whether the same lock still blocks it. A local lock is identified by its pointer and the time of
// its grant, and a remote lock by the key of its report.
type blockingGrant struct {
	lock   *Lock
	since  int64 // time of the grant
	report state.ReportKey
}

// maxBlockingGrants is the maximum number of blockers that otherNamespaceBlockers returns.
const maxBlockingGrants = 16

// limitOtherNamespaceWait starts a timer for a request from a process in another PID namespace. The
// host cannot identify such processes, so it cannot tell whether one is waiting for its own lock.
// Instead, it presumes a deadlock if the same unidentified holder blocks the request for
// Config.OtherNamespaceWait. The request then fails with ErrDeadlock.
func (d *deadlockDetector) limitOtherNamespaceWait(l *Lock, flags queue.Flags) {
	d.mu.AssertHeld()
	isInOtherNamespace := l.entry.PID == 0
	if d.cfg.OtherNamespaceWait <= 0 || !isInOtherNamespace {
		return
	}
	waitsIndefinitely := l.wait != nil && !l.wait.hasTimeout
	if waitsIndefinitely && flags&queue.NoDlckWt == 0 {
		d.watchOtherNamespaceWait(l, l.wait, d.otherNamespaceBlockers(l), d.otherNamespace.failedWaits)
	}
}

// watchOtherNamespaceWait rechecks a request from another PID namespace after
// Config.OtherNamespaceWait. If one of the given locks still blocks the request, the host presumes
// a deadlock and breaks it.
//
// Breaking a different deadlock may also unblock this request, so the timer restarts if that has
// happened meanwhile. To detect this, the ended parameter holds the initial value of the
// failedWaits counter.
func (d *deadlockDetector) watchOtherNamespaceWait(l *Lock, w *waiter, before []blockingGrant, ended uint64) {
	d.runAfter(d.cfg.OtherNamespaceWait, func() {
		d.mu.Lock()
		defer d.host.unlock()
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

// otherNamespaceBlockers returns the held locks that block l and belong to processes in other PID
// namespaces, on any host.
func (d *deadlockDetector) otherNamespaceBlockers(l *Lock) (found []blockingGrant) {
	others := false
	for b := range d.table.Blockers(&l.entry, maxScannedBelow) {
		others = others || b.Host
		isHeldInOtherNamespace := b.Lock != nil && !b.Waiting && b.Lock.PID == 0
		if !isHeldInOtherNamespace || b.Lock.Flags&queue.NoDlckBlk != 0 {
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
		isHeldInOtherNamespace := !r.IsWait() && r.PID == 0
		if !isHeldInOtherNamespace || r.Session == d.session.id() {
			continue
		}
		if r.Flags&queue.NoDlckBlk != 0 || queue.Compatible(r.Mode, l.entry.Wanted) {
			continue
		}
		if found = append(found, blockingGrant{report: r.ReportKey}); len(found) == maxBlockingGrants {
			break
		}
	}
	return found
}

// failOtherNamespaceWait breaks a presumed deadlock between l and the lock that blocks it. The
// deadlock cannot be confirmed, because the host cannot identify processes in other PID namespaces.
//
// Normally l's request fails with ErrDeadlock. But if the blocking lock is local and is waiting to
// be converted, the newer of the two requests fails. A conversion with NoDlckWt is never chosen.
func (d *deadlockDetector) failOtherNamespaceWait(l *Lock, by blockingGrant) {
	if by.lock != nil {
		d.failYoungerWait(l, by.lock)
		return
	}
	n := d.lockNotice(notice.Deadlock, l)
	n.By = d.identityOf(l)
	n.Wanted = l.wait.mode
	n.Reason = "victim"
	d.notifier.notifyListener(l, n)
	d.notifier.publish(n)
	d.brokenCount++
	d.host.withdrawRequest(l, l.wait, ErrDeadlock)
}
