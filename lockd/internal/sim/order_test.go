package sim

import (
	"iter"
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file checks that requests are served in order across hosts, and that keeping the order
// never stops them from being served.

// View, WaitID, FindWait and DelayedLocks implement table.Reports.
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

func (h *host) DelayedLocks(wait *state.Report) iter.Seq[*table.Lock] {
	return func(yield func(*table.Lock) bool) {
		for _, k := range h.findReported(wait.ID).lock.proc.locks {
			if k.IsHeld() && !yield(&k.Lock) {
				return
			}
		}
	}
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

// noteEarlierWaits records the requests of other hosts that k's host lists, just before k is
// requested.
func (k *lock) noteEarlierWaits(flags queue.Flags) {
	h := k.proc.h
	if flags&queue.HeadQue != 0 || h.ignoresOrder() {
		return
	}
	for r := range h.view.AllReports() {
		isPlainWait := r.IsWait() && r.Flags&(queue.TryFlags|queue.AlternateFlags) == 0
		if isPlainWait && r.Session != h.session {
			k.earlierWaits = append(k.earlierWaits, r.ReportKey)
		}
	}
}

// checkOrder checks that the grant of k has not overtaken a conflicting request that was listed
// before k was requested, except as the manual permits under "First come, first served".
func (k *lock) checkOrder() {
	h, s := k.proc.h, k.proc.h.s
	for _, key := range k.earlierWaits {
		earlier, report := s.findReported(key), h.view.Report(key)
		switch {
		case earlier == nil || report == nil:
			s.InOrder++
		case !k.conflictsWith(report):
		case k.isBelowSharedDirectory(), k.isOwnerAwaited(), k.isAboveWaitForOrphan(report):
			s.OutOfOrder++
		default:
			s.traceLocks(h.view.Ancestors(nil, k.Ino))
			s.failf("%s: %v got %v before the earlier request %v for %v", h.name, k, k.Mode, earlier.lock, earlier.lock.Wanted)
		}
	}
	k.earlierWaits = nil
}

// conflictsWith reports whether the held lock k is in the way of a reported wait.
func (k *lock) conflictsWith(w *state.Report) bool {
	h := k.proc.h
	if h.isWithin(k.Ino, w.Ino) {
		return !queue.Compatible(k.modeAt(w.Ino), w.Mode)
	}
	return h.isWithin(w.Ino, k.Ino) && !queue.Compatible(k.Mode, w.Mode.Intent())
}

func (h *host) isWithin(ino, dir uint64) bool {
	return slices.Contains(h.view.Ancestors(nil, ino), dir)
}

// isBelowSharedDirectory reports whether k is a reader, and a host has PR or more on a directory
// above it. That lock stops earlier writers, but need not stop k.
func (k *lock) isBelowSharedDirectory() bool {
	v := k.proc.h.view
	for _, ino := range v.Ancestors(nil, k.Ino) {
		for x := range v.HostLocks(ino) {
			if ino != k.Ino && x.Mode.Covers(queue.PR) && queue.PR.Covers(k.Mode) {
				return true
			}
		}
	}
	return false
}

// isAboveWaitForOrphan reports whether k locks a directory above a wait that an orphan lock blocks.
func (k *lock) isAboveWaitForOrphan(w *state.Report) bool {
	h := k.proc.h
	if w.Ino == k.Ino || !h.isWithin(w.Ino, k.Ino) {
		return false
	}
	blocks := func(ino uint64, mode queue.Mode) bool {
		return !queue.Compatible(h.view.HostLock(ino, state.OrphanHolder), mode)
	}
	blocksIntent := func(dir uint64) bool { return blocks(dir, w.Mode.Intent()) }
	return blocks(w.Ino, w.Mode) || slices.ContainsFunc(h.view.Ancestors(nil, w.Ino), blocksIntent)
}

// isOwnerAwaited reports whether k's process has another lock that somebody waits for, or that is
// in a directory above k which somebody holds or wants.
func (k *lock) isOwnerAwaited() bool {
	h := k.proc.h
	for _, held := range k.proc.locks {
		if held == k || held.Mode <= queue.NL {
			continue
		}
		containsBoth := func(dir uint64) bool { return h.isWithin(held.Ino, dir) && h.isWithin(k.Ino, dir) }
		for w := range h.view.AllReports() {
			if w.IsWait() && (held.conflictsWith(w) || containsBoth(w.Ino)) {
				return true
			}
		}
		for l := range h.table.AllLocks() {
			if containsBoth(l.Ino) {
				return true
			}
		}
	}
	return false
}

// maxIdleTime is how long requests may wait in an orderly run while no lock is held.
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
