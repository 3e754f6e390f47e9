// Frozen: the results and steps of this file belong to the format level. See "Caveats" in doc.go.

package state

// DeadlockRecord describes a confirmed deadlock. It is immutable.
type DeadlockRecord struct {
	ID           uint64
	Index        uint64 // of the entry that confirmed it
	Time         int64  // the time of that entry's command
	OmittedCount int    // the number of parties beyond maxParties, which are omitted
	Members      []DeadlockMember
}

// DeadlockMember is a wait in a deadlock, with the lock or wait that blocks it. The blocker belongs to the
// next party, and for the last party to the first one. The first party is the victim.
type DeadlockMember struct {
	Wait        *Report
	Host        string
	Cause       Cause
	Blocker     *Report // the lock or wait; for a byte range only Ino, Session and Tgid are known
	BlockerHost string
}

// Deadlocks returns the last confirmed deadlocks, the newest last.
func (v *View) Deadlocks() []*DeadlockRecord { return v.deadlocks }

// withoutHeldLocks returns the report without the lists of held locks. With thousands of locks for
// each party, the record in a snapshot would exceed maxRecord. The first of HeldLocks stays: it is
// the lock that a conversion converts.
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
