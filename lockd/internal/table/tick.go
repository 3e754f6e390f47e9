package table

// Tick sets the current time and runs the table's time-based work. The time is in nanoseconds, on a
// clock that keeps running while the machine is suspended.
//
// Tick checks whether the lease has expired, and likewise any cohorts, try-locks and cached locks.
// It also responds to other hosts' try-locks. Those responses are delayed until a tick because a
// close may still be on its way from the kernel. See lockd/session_loss.go for how the host handles
// the end of its session.
func (t *Table) Tick(now int64) {
	t.SetTime(now)
	t.checkLease()
	t.checkTryLocks()
	if t.session != 0 {
		t.respondToRecalls()
		t.releaseExpiredIdle()
		t.lowerUnusedModes()
	}
	t.processChanges()
	t.GrantDeferred()
}

// SetTime advances the table's clock without expiring anything. Earlier times are ignored.
func (t *Table) SetTime(now int64) { t.now = max(t.now, now) }
