package sim

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file checks that requests are served in order across hosts, and that keeping the order
// never stops them from being served.

// View, WaitID and FindWait implement table.Reports.
func (h *host) View() *state.View { return h.view }

func (h *host) WaitID(l *table.Lock) uint64 {
	for _, x := range h.reported {
		if &x.lock.Lock == l && x.requestCount > 0 && x.isCurrent() {
			return x.id
		}
	}
	return 0
}

func (h *host) FindWait(id uint64) *table.Lock {
	if x := h.findReported(id); x != nil && x.requestCount > 0 {
		return &x.lock.Lock
	}
	return nil
}

// ignoresOrder reports whether the host behaves like a version that serves its requests without
// regard to those of other hosts.
func (h *host) ignoresOrder() bool { return h.s.seed%7 == 6 && h.id == 0 && !h.s.cfg.isOrderly }

// makeOrderly removes from a run everything that permits a grant out of order: failures, nested
// locks, conversions, flags, and modes other than PR and EX. Waits get long, and reloads remain.
func (c *config) makeOrderly() {
	*c = config{
		isOrderly: true, hosts: max(c.hosts, 2), voters: max(c.hosts, 2), procs: c.procs, files: 1 + c.files/4,
		length: c.length / 2, duplicate: c.duplicate, takeOver: c.takeOver, stepInterval: max(c.stepInterval, 10*ms),
		sleep: c.sleep / 4, idleMax: c.idleMax, cohort: c.cohort, waitLimit: 4 * c.waitLimit, reportInterval: c.reportInterval,
	}
}

// takeOrderlyStep is takeStep for an orderly run.
func (p *proc) takeOrderlyStep() {
	if len(p.locks) > 0 {
		p.locks[0].release()
	} else if n := p.randomNode(); n != nil {
		p.requestLockWith(n, []queue.Mode{queue.PR, queue.EX}[p.h.s.rng.IntN(2)], 0)
	}
}

// noteEarlierWaits records the requests of other hosts that k's host lists for its resource, just
// before k is requested.
func (k *lock) noteEarlierWaits(flags queue.Flags) {
	h := k.proc.h
	if flags&queue.HeadQue != 0 || len(k.proc.locks) > 0 || h.ignoresOrder() {
		return
	}
	for r := range h.view.Reports(k.Ino) {
		isPlainWait := r.IsWait() && r.Flags&(queue.TryFlags|queue.AlternateFlags) == 0
		if isPlainWait && r.Session != h.session {
			k.earlierWaits = append(k.earlierWaits, r.ReportKey)
		}
	}
}

// checkOrder checks that the grant of k has not overtaken a conflicting request that was listed
// before k was requested.
func (k *lock) checkOrder() {
	h, s := k.proc.h, k.proc.h.s
	for _, key := range k.earlierWaits {
		earlier, report := s.findReported(key), h.view.Report(key)
		switch {
		case earlier == nil || report == nil:
			s.InOrder++
		case queue.Compatible(k.Mode, earlier.lock.Wanted):
		case k.isBelowSharedDirectory(), !s.cfg.isOrderly && k.mayOvertake(report):
			s.OutOfOrder++
		default:
			s.traceLocks(h.view.Ancestors(nil, k.Ino))
			s.failf("%s: %v got %v before the earlier request %v for %v", h.name, k, k.Mode, earlier.lock, earlier.lock.Wanted)
		}
	}
	k.earlierWaits = nil
}

// isBelowSharedDirectory reports whether a host has PR on a directory above k. That lock stops
// earlier writers, but need not stop k.
func (k *lock) isBelowSharedDirectory() bool {
	v := k.proc.h.view
	for _, ino := range v.Ancestors(nil, k.Ino) {
		for x := range v.HostLocks(ino) {
			if ino != k.Ino && x.Mode.Covers(queue.PR) && !k.Mode.Writes() {
				return true
			}
		}
	}
	return false
}

// mayOvertake reports whether an exception to the order may apply to k and an earlier wait.
func (k *lock) mayOvertake(earlier *state.Report) bool {
	h := k.proc.h
	if earlier.WaitsAt != k.Ino {
		return true
	}
	// A request gives way for at least a second, by its host's clock. Those next to it in the local
	// queue can be granted along with it, as they can with one that precedes the earlier wait.
	const patience = 900 * ms
	if k.requestCount > 0 && h.s.now-k.since >= patience {
		return true
	}
	return slices.ContainsFunc(h.reported, func(x *reportedItem) bool {
		if x.requestCount == 0 || !slices.Contains(h.view.Ancestors(nil, x.lock.Ino), k.Ino) {
			return false
		}
		r := h.view.Report(state.ReportKey{Ino: x.lock.Ino, Session: h.session, ID: x.id})
		// It may have been granted in the same batch as k, which its process has not seen yet.
		isOlder := r != nil && x.lock.proc.waitingLock == x.lock && r.FirstIndex <= earlier.FirstIndex
		return isOlder || h.s.now-x.lock.since >= patience
	})
}

// maxIdleTime is how long requests may wait in an orderly run while no lock is held. It is shorter
// than the table's own limits, so a run fails if it needs them to make progress.
const maxIdleTime = 800 * ms

// checkProgress checks that the hosts of an orderly run neither wait for each other nor pass locks
// around without using them. For the other runs, see checkNoWaits.
func (s *sim) checkProgress() {
	if !s.cfg.isOrderly {
		return
	}
	locks, waits := 0, 0
	for _, h := range s.hosts {
		locks += h.table.Len()
		waits += h.table.WaitingCount()
	}
	if waits == 0 || locks > waits {
		s.idleSince = s.now
	} else if s.now-s.idleSince > maxIdleTime {
		s.traceReports()
		s.failf("%d requests are waiting, and no lock has been held for %d ms", waits, maxIdleTime/ms)
	}
}
