package sim

import (
	"math"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file implements the hosts' part of deadlock detection: they periodically report locks and
// waits, reply to suspicions, and cancel the victim's request. Processes are single-threaded, so
// they cannot release a lock while they wait.

// reportedItem is a lock or wait that the host has reported in this session.
type reportedItem struct {
	id           uint64
	lock         *lock
	requestCount int        // for a wait, lock.requestCount when reported; 0 for a held lock
	mode         queue.Mode // for a held lock, the reported mode

	waitsAt          uint64 // for a wait, the reported resource and queue position
	amongConversions bool
	rank             int64
}

// isCurrent reports whether the lock or wait still exists as reported.
func (x *reportedItem) isCurrent() bool {
	if x.requestCount > 0 {
		return x.lock.proc.waitingLock == x.lock && x.lock.requestCount == x.requestCount && x.lock.IsWaiting()
	}
	return !x.lock.ended && x.lock.Mode == x.mode
}

// findReported returns the lock or wait with this report ID, or nil if it has ended.
func (h *host) findReported(id uint64) *reportedItem {
	i, ok := slices.BinarySearchFunc(h.reported, id, func(x *reportedItem, id uint64) int { return int(x.id) - int(id) })
	if !ok || !h.reported[i].isCurrent() {
		return nil
	}
	return h.reported[i]
}

// sendReports reports new and changed locks and waits.
func (h *host) sendReports() {
	if h.session == 0 {
		return
	}
	op := new(statepb.Report)
	h.reported = slices.DeleteFunc(h.reported, func(x *reportedItem) bool {
		if x.isCurrent() {
			return false
		}
		op.Gone = append(op.Gone, &statepb.ReportKey{Ino: x.lock.Ino, Id: x.id})
		return true
	})

	for l := range h.table.AllLocks() {
		k := l.User.(*lock)
		if k.Mode != queue.None && !k.ended && !slices.ContainsFunc(h.reported, func(x *reportedItem) bool { return x.lock == k && x.requestCount == 0 }) {
			op.Set = append(op.Set, h.addReport(&reportedItem{lock: k, mode: k.Mode}))
		}
	}

	for _, p := range h.procs {
		if k := p.waitingLock; k != nil && k.IsWaiting() {
			i := slices.IndexFunc(h.reported, func(x *reportedItem) bool { return x.lock == k && x.requestCount == k.requestCount })
			switch {
			case i < 0:
				op.Set = append(op.Set, h.addReport(&reportedItem{lock: k, requestCount: k.requestCount}))
			case h.hasMoved(h.reported[i]):
				op.Set = append(op.Set, h.newReport(h.reported[i]))
			}
		}
	}

	if len(op.Gone)+len(op.Set) > 0 {
		h.propose(&statepb.Command{Op: &statepb.Command_Report{Report: op}}, nil)
		h.sendFrom(h.seq)
	}
}

// withdrawEndedWaits withdraws the reports of the waits whose processes have seen them end.
func (h *host) withdrawEndedWaits() {
	op := new(statepb.Report)
	h.reported = slices.DeleteFunc(h.reported, func(x *reportedItem) bool {
		if x.requestCount == 0 || x.lock.proc.waitingLock == x.lock {
			return false
		}
		op.Gone = append(op.Gone, &statepb.ReportKey{Ino: x.lock.Ino, Id: x.id})
		return true
	})
	if len(op.Gone) > 0 {
		h.propose(&statepb.Command{Op: &statepb.Command_Report{Report: op}}, nil)
	}
}

func (h *host) hasMoved(x *reportedItem) bool {
	first, rank := h.table.Place(&x.lock.Lock)
	return x.lock.WaitsAt() != x.waitsAt || first != x.amongConversions || rank != x.rank
}

// addReport assigns an ID to a new lock or wait and returns its report.
func (h *host) addReport(x *reportedItem) *statepb.Reported {
	h.lastReportID++
	x.id = h.lastReportID
	h.reported = append(h.reported, x)
	return h.newReport(x)
}

func (h *host) newReport(x *reportedItem) *statepb.Reported {
	k := x.lock
	r := &state.Report{
		ReportKey: state.ReportKey{Ino: k.Ino, ID: x.id}, Since: h.s.now, Token: k.Token,
		ReportDetails: &state.ReportDetails{
			Kind: state.ReportHeld, Mode: k.Mode, Flags: k.Flags, PID: uint32(k.proc.owner),
			Process: state.Process{Tgid: uint32(k.proc.owner)}, WaitDetails: new(state.WaitDetails),
		},
	}
	if x.requestCount == 0 {
		return r.ToProto()
	}
	r.Kind, r.Mode, r.Since, x.waitsAt = state.ReportWait, k.Wanted, k.since, k.WaitsAt()
	r.WaitsAt = x.waitsAt
	x.amongConversions, x.rank = h.table.Place(&k.Lock)
	r.AmongConversions, r.Rank = x.amongConversions, x.rank
	if k.IsConverting() {
		r.Kind = state.ReportConversion
		if i := slices.IndexFunc(h.reported, func(y *reportedItem) bool { return y.lock == k && y.requestCount == 0 }); i >= 0 {
			r.HeldLocks = []state.ReportKey{{Ino: k.Ino, ID: h.reported[i].id}}
		}
	}
	return r.ToProto()
}

// answerSuspicions replies to the suspicions that involve this host. It also cancels any request
// that is waiting for a lock held by the same process.
func (h *host) answerSuspicions() {
	if h.tickIfDue(); h.session == 0 {
		return
	}
	for _, p := range h.procs {
		if p.waitingLock != nil && h.table.SelfDeadlock(&p.waitingLock.Lock) != nil {
			h.s.SelfDeadlocks++
			p.waitingLock.cancel()
			h.flush()
		}
	}

	answered := make(map[uint64]answeredRounds)
	for _, x := range h.view.Suspicions() {
		if !slices.ContainsFunc(x.Links, func(l state.CycleLink) bool { return l.Wait.Session == h.session || l.Blocker.Session == h.session }) {
			continue
		}
		a := h.answers[x.ID]
		stands, free := h.checkLinks(x)
		stuck := stands && free == 0
		if a.stuck < x.Round && (stuck || a.denied < x.Round) {
			if a.denied = x.Round; stuck {
				a.stuck = x.Round
			}
			h.propose(&statepb.Command{Op: &statepb.Command_Confirm{Confirm: &statepb.Confirm{
				Suspicion: x.ID, Round: x.Round, Stuck: stuck, Wrong: !stands, FreeLinks: free,
			}}}, nil)
			h.sendFrom(h.seq)
		}
		answered[x.ID] = a
	}
	h.answers = answered
}

// answeredRounds records a host's replies to one suspected deadlock, which may take several
// numbered rounds. The stuck field is the last round with a confirmation. The denied field, despite
// its name, is the last round with any reply.
type answeredRounds struct{ stuck, denied uint64 }

// checkLinks reports whether this host's part of a suspected cycle still exists. It also returns a
// bit mask of the local locks that could still be released, because their holders are not waiting.
// Bit i stands for the blocking lock in x.Links[i].
func (h *host) checkLinks(x *state.Suspicion) (stands bool, free uint64) {
	for i, l := range x.Links {
		if l.Wait.Session == h.session && !h.isWaitCurrent(l) {
			return false, 0
		}
		if l.Blocker.Session == h.session && l.Cause == state.CauseWait {
			if other := h.FindWait(l.Blocker.ID); other != nil && other.IsStopped() {
				return false, 0
			}
		}
		if l.Blocker.Session != h.session || l.Cause != state.CauseLock {
			continue
		}
		held, r := h.findReported(l.Blocker.ID), h.view.Report(l.Blocker)
		if held == nil || r == nil || held.mode != r.Mode {
			return false, 0
		}
		if held.lock.proc.waitingLock == nil {
			free |= 1 << min(i, state.MaxReleasableLinks-1)
		}
	}
	return true, free
}

func (h *host) isWaitCurrent(l state.CycleLink) bool {
	w, r := h.findReported(l.Wait.ID), h.view.Report(l.Wait)
	if w == nil || r == nil || w.lock.WaitsAt() != r.WaitsAt || w.lock.Wanted != r.Mode {
		return false
	}
	if l.Cause != state.CauseWait {
		return true
	}
	if w.lock.IsStopped() {
		return false
	}
	var other *reportedItem
	if l.Blocker.Session == h.session {
		if other = h.findReported(l.Blocker.ID); other == nil {
			return false
		}
	}
	for b := range h.table.Blockers(&w.lock.Lock, math.MaxInt) {
		if (other != nil && b.Lock == &other.lock.Lock) || (other == nil && b.Host) {
			return true
		}
	}
	return false
}

// cancelVictim cancels the request of a deadlock's victim, if it is on this host.
func (h *host) cancelVictim(c *state.Change) {
	if x := h.findReported(c.Owner); x != nil && c.Session == h.session {
		h.s.tracef("%s: %v is the victim of a deadlock", h.name, x.lock)
		x.lock.cancel()
	}
}

// suspectedCycle records a wait cycle at the time it was suspected, so that checkVictim can later
// verify the choice of victim.
type suspectedCycle struct {
	links   []state.CycleLink
	existed bool // the whole cycle existed when it was suspected last
}

// recordSuspicion records whether a suspected cycle really exists. It is called when the suspicion
// enters the log.
func (s *sim) recordSuspicion(id uint64) {
	x := s.raft.view.Suspicion(id)
	if x == nil {
		return
	}
	s.Suspicions++
	s.cycles[id] = suspectedCycle{x.Links, s.linksExist(x.Links)}
}

// findReported returns the lock or wait with this report key, or nil if it has ended.
func (s *sim) findReported(k state.ReportKey) *reportedItem {
	for _, h := range s.hosts {
		if h.up && h.session == k.Session {
			return h.findReported(k.ID)
		}
	}
	return nil
}

// linksExist reports whether the cycle really exists: each process in it is waiting, and is blocked
// by the next.
func (s *sim) linksExist(links []state.CycleLink) bool {
	for i, l := range links {
		w, by, next := s.findReported(l.Wait), s.findReported(l.Blocker), s.findReported(links[(i+1)%len(links)].Wait)
		if w == nil || by == nil || next == nil || by.lock.proc != next.lock.proc {
			return false
		}
		// The request may briefly be trying a mode other than the reported one.
		alternates := w.lock.Flags&(queue.AltPR|queue.AltCW) != 0
		// The hosts may not have applied the move of a file that closes the cycle.
		moved := w.lock.isExcludedAt(by.lock, s.raft.view.Ancestors(nil, w.lock.Ino), s.raft.view.Ancestors(nil, by.lock.Ino))
		if l.Cause == state.CauseLock && !alternates && !w.lock.isExcludedBy(by.lock) && !moved {
			return false
		}
	}
	return true
}

// checkVictim checks a deadlock that the state has just broken. The wait cycle must really have
// existed, and the victim must be its youngest wait. None of its waits may have been chosen as a
// victim earlier.
func (s *sim) checkVictim(c *state.Change) {
	s.Verdicts++
	x := s.cycles[c.ID]
	if !x.existed {
		s.failf("a deadlock was found in a cycle that did not exist: %+v", x.links)
	}
	all := s.raft.view.Deadlocks()
	parties := all[slices.IndexFunc(all, func(y *state.DeadlockRecord) bool { return y.ID == c.ID })].Members
	for _, p := range parties {
		if p.Wait.Since > parties[0].Wait.Since {
			s.failf("the deadlock victim is %+v, but %+v is younger", *parties[0].Wait, *p.Wait)
		}
	}
	for _, l := range x.links {
		if s.victims[l.Wait] {
			s.failf("a second victim in the cycle %+v", x.links)
		}
	}
	s.victims[state.ReportKey{Ino: c.Ino, Session: c.Session, ID: c.Owner}] = true
}
