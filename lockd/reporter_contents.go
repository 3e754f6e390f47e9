// This file builds reports in two steps: from the lock table under the mutex, and then from /proc
// without it.

package lockd

import (
	"cmp"
	"time"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// unsentReport is a report under construction. It describes either one lock or one wait.
type unsentReport struct {
	report   *statepb.Reported
	replaces uint64 // ID of the report of the lock's previous grant, or 0
	lock     *Lock
	// opener is the process that opened the lock's descriptor. It is 0 if the same thread opened
	// the descriptor and requested the lock.
	opener uint32

	wait    *waitReport
	file    process.File // the file that the waiting descriptor is open on
	delayed delayedLocks
	// isPostponed is set if the wait is left for a later batch, because this batch has already
	// spent maxInspectTime reading /proc for the same user.
	isPostponed bool
}

// reportAgain schedules a new report for a lock whose process or flags have changed. The report
// keeps its ID, because wait reports and deadlock records refer to it.
func (rp *reporter) reportAgain(l *Lock) {
	rp.mu.AssertHeld()
	if !l.unreported {
		l.ensureRare().keepsReportID = l.reportID != 0
		rp.locks.add(l)
		rp.ticker.tickFast()
	}
}

// newLockReport returns a partial report of a held lock, for addProcesses to complete. Each grant
// gets a new report ID. The base argument is the wall-clock time at which the machine booted.
func (rp *reporter) newLockReport(l *Lock, base time.Time) unsentReport {
	var old uint64
	if l.rare == nil || !l.rare.keepsReportID {
		rp.lastID++
		old, l.reportID = l.reportID, rp.lastID
	}
	rp.processLocks.indexOpenFile(l)
	return unsentReport{lock: l, replaces: old, report: &statepb.Reported{
		Ino: l.entry.Ino, Id: l.reportID, Kind: uint32(state.ReportHeld), Mode: uint32(l.entry.Mode), Flags: uint32(l.entry.Flags),
		Pid: l.entry.PID, Tgid: l.tgid, Uid: l.entry.UID, Since: base.Add(time.Duration(l.entry.Since)).UnixNano(), Token: l.entry.Token,
		Started: l.pseudoPID(),
	}}
}

// newWaitReport starts the report for a waiting lock or byte-range request. addProcesses fills in
// the rest. The base argument is the wall-clock time at which the machine booted.
func (rp *reporter) newWaitReport(t *waitReport, base time.Time) unsentReport {
	r := &statepb.Reported{Id: t.id, Since: base.Add(time.Duration(t.since)).UnixNano()}
	x := unsentReport{wait: t, report: r}
	if w := t.wait; w != nil {
		r.Ino = w.ino
		r.At = w.ino
		r.Kind = uint32(state.ReportRange)
		r.Range = w.id
		r.Pid = w.tid
		r.Tgid = w.want.PID
		r.Uid = w.uid
		r.Mode = uint32(queue.PR)
		if w.want.Write {
			r.Mode = uint32(queue.EX)
		}
		t.waitsAt = w.ino
		return x
	}

	l := t.lock
	x.file = l.wait.file(l)
	r.Ino = l.entry.Ino
	r.Kind = uint32(state.ReportWait)
	r.Mode = uint32(l.entry.Wanted)
	r.Flags = uint32(l.entry.Flags)
	r.Pid = l.entry.PID
	r.Uid = l.entry.UID
	r.Started = l.pseudoPID()
	if l.wait.tid != 0 {
		r.Pid = l.wait.tid
	}
	if r.Pid == l.entry.PID {
		r.Tgid = l.tgid // the thread may have exited
	}
	if l.entry.IsConverting() {
		r.Kind = uint32(state.ReportConversion)
		if l.reportID != 0 {
			r.Holds = []*statepb.ReportKey{{Ino: l.entry.Ino, Id: l.reportID}}
		}
	}

	t.waitsAt = l.entry.WaitsAt()
	t.isAmongConversions, t.rank = rp.table.Place(&l.entry)
	r.At = t.waitsAt
	r.First = t.isAmongConversions
	r.Rank = t.rank
	return x
}

// hasMoved reports whether a wait's queue position has changed since it was last reported. For
// example, a request may have to step back to the queue of a directory above its file, to avoid a
// deadlock. Other requests can overtake it before it returns.
func (rp *reporter) hasMoved(t *waitReport) bool {
	if at := t.lock.entry.AdmittedAt(); at != 0 && rp.cfg.Now()-at < int64(recheckTick) {
		return false // most requests are granted soon after the gate, and need no second report
	}
	first, rank := rp.table.Place(&t.lock.entry)
	return t.lock.entry.WaitsAt() != t.waitsAt || first != t.isAmongConversions || rank != t.rank
}

// addProcesses completes the reports with process information from /proc. The caller must not hold
// the mutex.
func (rp *reporter) addProcesses(list []unsentReport) {
	rp.mu.AssertNotHeld()
	look := rp.newProcessLookup()
	for i := range list {
		x := &list[i]
		r := x.report
		p := look(r.Pid)
		if x.lock != nil && x.lock.Opener != r.Pid {
			x.opener = rp.processes().Tgid(x.lock.Opener)
		}
		if r.Kind != uint32(state.ReportRange) && r.Tgid != 0 {
			r.Pid = r.Tgid
		}
		if p.Tgid == 0 {
			p = look(r.Pid) // the thread has exited
		}
		if p.Tgid == 0 && x.lock != nil {
			p = look(x.lock.Opener)
		}
		if p.Tgid != 0 {
			r.Tgid = p.Tgid
			r.Started = uint64(look(p.Tgid).Started) // the process's start time, not the thread's
		}
		r.Comm = truncateComm(p.Comm)
	}

	rp.noteOwners(list)
	rp.findDelayedLocks(list)
	for i := range list {
		r := list[i].report
		// Like notices, reports identify processes rather than threads.
		r.Pid = cmp.Or(rp.processes().Tgid(r.Pid), r.Pid)
	}
}

// noteOwners records the two processes that addProcesses found for each lock in the list: the one
// that requested the lock, and the one that opened its descriptor. It indexes each lock under both.
func (rp *reporter) noteOwners(list []unsentReport) {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	for i := range list {
		if l := list[i].lock; l != nil && l.reportID == list[i].report.Id {
			rp.processLocks.indexByProcess(l, list[i].report.Tgid, list[i].opener)
		}
	}
}

// truncateComm truncates a process name to maxCommLength bytes.
func truncateComm(comm string) []byte { return []byte(comm[:min(len(comm), maxCommLength)]) }
