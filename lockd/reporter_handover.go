// This file is the reporter's part of a reload.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// setPaused stops or resumes new reports. It needs no mutex.
func (rp *reporter) setPaused(isPaused bool) { rp.isPaused.Store(isPaused) }

// isBusy reports whether a batch of reports is under construction.
func (rp *reporter) isBusy() bool { return rp.isSending }

func (rp *reporter) exportTo(x *Handover) {
	x.LastReport = rp.lastID
	for _, k := range rp.withdrawn {
		x.Withdrawn = append(x.Withdrawn, ReportHandover{k.Ino, k.Id})
	}
}

func (rp *reporter) importFrom(x *Handover) {
	rp.lastID = x.LastReport
	for _, k := range x.Withdrawn {
		rp.withdrawn = append(rp.withdrawn, &statepb.ReportKey{Ino: k.Ino, Id: k.ID})
	}
}

// resumeReport restores the start time and report ID of a waiting request that is replayed after a
// reload.
func (rp *reporter) resumeReport(t *waitReport, w *WaitHandover) {
	t.drop()
	t.since = w.Since
	t.id = w.ReportID
	if t.id == 0 {
		rp.waits.add(t)
		return
	}
	t.isOutdated = true // report it again, with its new queue position
	rp.reportedWaits.add(t)
	rp.waitsByID[t.id] = t
}

// withdrawUnclaimed withdraws this host's stale reports after a reload. A report is stale if the
// previous daemon did not hand over the lock or request that it describes. Such a report would
// otherwise stay in listings forever.
func (rp *reporter) withdrawUnclaimed(v *state.View) {
	known := make(map[uint64]bool)
	for t := range rp.table.AllLocks() {
		known[t.User.(*Lock).reportID] = true
	}
	for _, k := range rp.withdrawn {
		known[k.Id] = true
	}
	session := rp.session.id()
	for r := range v.AllReports() {
		if r.Session == session && !known[r.ID] && rp.waitsByID[r.ID] == nil {
			rp.withdraw(r.Ino, r.ID)
		}
	}
}
