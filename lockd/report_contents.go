// How a report is made: from the lock table, then from the processes.

package lockd

import (
	"cmp"
	"time"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// unsentReport is one lock or wait that is being reported.
type unsentReport struct {
	report   *statepb.Reported
	replaces uint64 // the report of the lock's former grant; 0: there is none
	lock     *Lock
	// of a lock: the process that opened its descriptor, if it is not the one that requested the
	// lock
	opener uint32

	wait    *waitReport
	file    process.File // of the descriptor for which the process waits
	delayed delayedLocks
	// its user has had maxLookTime, so it is left to a later entry
	isPostponed bool
}

// reportAgain has a lock reported whose process or flags have changed. It keeps its ID, by which
// waits and verdicts name it.
func (rp *reporter) reportAgain(l *Lock) {
	rp.mu.AssertHeld()
	if !l.unreported {
		l.ensureRare().keepsReportID = l.reportID != 0
		rp.locks.add(l)
		rp.ticker.tickFast()
	}
}

// newLockReport describes a lock that is held. Each grant gets a new ID.
func (rp *reporter) newLockReport(l *Lock, base time.Time) unsentReport {
	var old uint64
	if l.rare == nil || !l.rare.keepsReportID {
		rp.lastID++
		old, l.reportID = l.reportID, rp.lastID
	}
	rp.indexOpenFile(l)
	return unsentReport{lock: l, replaces: old, report: &statepb.Reported{
		Ino: l.entry.Ino, Id: l.reportID, Kind: uint32(state.ReportHeld), Mode: uint32(l.entry.Mode), Flags: uint32(l.entry.Flags),
		Pid: l.entry.PID, Tgid: l.tgid, Uid: l.entry.UID, Since: base.Add(time.Duration(l.entry.Since)).UnixNano(), Token: l.entry.Token,
		Started: l.pseudoPID(),
	}}
}

// indexOpenFile notes the file on which the descriptor of a reported lock is open.
func (rp *reporter) indexOpenFile(l *Lock) {
	rp.devices[l.File.Dev] = true
	if l.File.Ino != l.entry.Ino {
		rp.byOtherFile.add(l.File, l)
	}
}

// newWaitReport describes a wait.
func (rp *reporter) newWaitReport(t *waitReport, base time.Time) unsentReport {
	r := &statepb.Reported{Id: t.id, Since: base.Add(time.Duration(t.since)).UnixNano()}
	x := unsentReport{wait: t, report: r}
	if w := t.wait; w != nil {
		r.Ino, r.At, r.Kind, r.Range = w.ino, w.ino, uint32(state.ReportRange), w.id
		r.Pid, r.Tgid, r.Uid, r.Mode = w.tid, w.want.PID, w.uid, uint32(queue.PR)
		if w.want.Write {
			r.Mode = uint32(queue.EX)
		}
		t.waitsAt = w.ino
		return x
	}
	l := t.lock
	x.file = l.wait.file(l)
	r.Ino, r.Kind, r.Mode, r.Flags = l.entry.Ino, uint32(state.ReportWait), uint32(l.entry.Wanted), uint32(l.entry.Flags)
	r.Pid, r.Uid, r.Started = l.entry.PID, l.entry.UID, l.pseudoPID()
	if l.wait.tid != 0 {
		r.Pid = l.wait.tid
	}
	if r.Pid == l.entry.PID {
		r.Tgid = l.tgid // the thread may have ended
	}
	if l.entry.IsConverting() {
		r.Kind = uint32(state.ReportConversion)
		if l.reportID != 0 {
			r.Holds = []*statepb.ReportKey{{Ino: l.entry.Ino, Id: l.reportID}}
		}
	}
	t.waitsAt = l.entry.WaitsAt()
	t.isAmongConversions, t.rank = rp.table.Place(&l.entry)
	r.At, r.First, r.Rank = t.waitsAt, t.isAmongConversions, t.rank
	return x
}

// hasMoved reports whether a wait has another place than was reported. It may have retreated to a
// directory and come back behind others.
func (rp *reporter) hasMoved(t *waitReport) bool {
	first, rank := rp.table.Place(&t.lock.entry)
	return t.lock.entry.WaitsAt() != t.waitsAt || first != t.isAmongConversions || rank != t.rank
}

// addProcesses completes reports with what is to be known of the processes.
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
			p = look(r.Pid) // the thread has ended
		}
		if p.Tgid == 0 && x.lock != nil {
			p = look(x.lock.Opener)
		}
		if p.Tgid != 0 {
			r.Tgid = p.Tgid
			r.Started = uint64(look(p.Tgid).Started) // a thread begins later than its process
		}
		r.Comm = truncateComm(p.Comm)
	}
	rp.noteOwners(list)
	rp.findDelayedLocks(list)
	for i := range list {
		r := list[i].report
		// reports name processes, not threads, as notices do
		r.Pid = cmp.Or(rp.processes().Tgid(r.Pid), r.Pid)
	}
}

// noteOwners stores in the locks which processes they belong to.
func (rp *reporter) noteOwners(list []unsentReport) {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	for i := range list {
		if l := list[i].lock; l != nil && l.reportID == list[i].report.Id {
			rp.byRequester.drop(l.tgid, l)
			rp.processIndexes.setProcess(l, list[i].report.Tgid)
			rp.byRequester.add(l.tgid, l)
			if opener := list[i].opener; opener != 0 && opener != l.tgid {
				l.ensureRare().opener = opener
				rp.byOpener.add(opener, l)
			}
		}
	}
}

// truncateComm bounds the name of a process.
func truncateComm(comm string) []byte { return []byte(comm[:min(len(comm), maxCommLength)]) }

// newProcessLookup returns a function that looks at each thread once. It returns no information
// about thread 0 and threads that have ended.
func (c *core) newProcessLookup() func(tid uint32) process.Info {
	seen := make(map[uint32]process.Info)
	return func(tid uint32) process.Info {
		p, ok := seen[tid]
		if !ok && tid != 0 {
			p, _ = c.processes().ReadInfo(tid)
			seen[tid] = p
		}
		return p
	}
}
