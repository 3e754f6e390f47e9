// Frozen: the results and step counts of the code in this file are part of the format level, and
// must not change. See "Caveats" in doc.go.

package state

// DeadlockRecord describes a confirmed deadlock. It is immutable.
type DeadlockRecord struct {
	ID           uint64
	Index        uint64 // log index of the entry that confirmed it
	Time         int64  // timestamp of the confirming command, in ns since 1970
	OmittedCount int    // number of members dropped beyond maxDeadlockMembers
	Members      []DeadlockMember
}

// DeadlockMember is one wait in a deadlock, together with the lock or wait that blocks it. The
// blocker belongs to the next member, wrapping around at the end. The first member is the victim.
type DeadlockMember struct {
	Wait        *Report
	Host        string
	Cause       Cause
	Blocker     *Report // the lock or wait; for a byte range only Ino, Session and Tgid are known
	BlockerHost string
}

// Deadlocks returns the most recent confirmed deadlocks, oldest first.
func (v *View) Deadlocks() []*DeadlockRecord { return v.deadlocks }

// withoutHeldLocks returns the report with its lists of held locks trimmed, for storing in the
// record of a deadlock. With thousands of locks per wait, that record would be too large for a
// snapshot; see maxRecord. Only the first element of HeldLocks remains, because for a conversion it
// is the lock being converted.
func (r *Report) withoutHeldLocks() *Report {
	if r == nil || len(r.HeldLocks)+len(r.HeldByParents) == 0 {
		return r
	}
	short, details, wait := *r, *r.ReportDetails, *r.WaitDetails
	wait.HeldLocks, wait.HeldByParents = wait.HeldLocks[:min(len(wait.HeldLocks), 1)], nil
	short.ReportDetails, details.WaitDetails = &details, &wait
	return &short
}

// describeDeadlock returns the record of a deadlock, with the victim first.
func (v *View) describeDeadlock(x *Suspicion, victim int) *DeadlockRecord {
	c := &DeadlockRecord{ID: x.ID, OmittedCount: max(0, len(x.Links)-maxDeadlockMembers)}
	for i := range min(len(x.Links), maxDeadlockMembers) {
		l := &x.Links[(victim+i)%len(x.Links)]
		p := DeadlockMember{Wait: v.Report(l.Wait).withoutHeldLocks(), Host: v.HostOf(l.Wait.Session), Cause: l.Cause,
			Blocker: v.Report(l.Blocker).withoutHeldLocks(), BlockerHost: v.HostOf(l.Blocker.Session)}
		if l.Cause == CauseRange {
			p.Blocker = &Report{ReportKey: l.Blocker, ReportDetails: &ReportDetails{
				Kind: ReportHeld, Process: Process{Tgid: l.BlockerPID}, WaitDetails: &noWaitDetails, PID: l.BlockerPID,
			}}
		}
		c.Members = append(c.Members, p)
	}
	return c
}
