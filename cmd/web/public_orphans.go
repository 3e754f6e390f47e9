package web

import (
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// No host reports an orphan lock. The status page makes a report of its record, and then treats it
// like any other lock.

// findOrphans returns the public orphan locks that match the filter. more is set if there are too
// many to read.
func (p *publicReader) findOrphans(more *bool) (held []*state.Report) {
	read := 0
	for x := range p.view.AllPersistentLocks() {
		if read++; read > pageLocksRead {
			*more = true
			break
		}
		if x.IsOrphan() && p.from.Public(x.Ino) && p.matches(x.Ino) {
			held = append(held, orphanReport(x))
		}
	}
	return held
}

func orphanReport(x *state.PersistentLock) *state.Report {
	return &state.Report{
		ReportKey: state.ReportKey{Ino: x.Ino, Session: state.OrphanHolder, ID: x.ID}, Since: x.Since,
		ReportDetails: &state.ReportDetails{
			Kind: state.ReportHeld, Mode: x.Mode, Process: state.Process{Tgid: x.PID, Comm: x.Comm}, WaitDetails: &state.WaitDetails{},
		},
	}
}

// addOrphanBlockers adds the orphan locks that block a request.
func (p *publicReader) addOrphanBlockers(l *Lock, r *state.Report) {
	needed := r.Mode
	if r.WaitsAt != r.Ino {
		needed = needed.Intent()
	}
	isUnnamed := !queue.Compatible(p.view.HostLock(r.WaitsAt, state.OrphanHolder), needed)
	for x := range p.view.BlockingOrphanLocks(r.WaitsAt, needed) {
		if p.dirLocksRead++; p.dirLocksRead > dirLocksRead || len(l.BlockedBy) == pageBlockers {
			l.MoreBlockers = true
			return
		}
		isUnnamed = false
		if p.isPublicBlocker(l, x.Ino) {
			l.BlockedBy = append(l.BlockedBy, p.blocker(orphanReport(x), x.Host, false))
		}
	}
	l.MoreBlockers = l.MoreBlockers || isUnnamed // the search has a bound
}
