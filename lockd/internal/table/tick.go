package table

// Tick sets the current time and runs the table's periodic work. The time is in nanoseconds, on a
// clock that keeps running while the machine is suspended.
//
// Tick enforces the time limits of the lease, cohorts, try-locks and cached locks. See
// lockd/session_loss.go for how the host handles the end of its session.
//
// Tick also responds to other hosts' try-locks. An immediate response could report a lock as in use
// after its holder has closed it, because the kernel delivers closes asynchronously.
func (t *Table) Tick(now int64) {
	t.SetTime(now)
	t.checkLease()
	t.checkTryLocks()
	if t.session != 0 {
		t.respondToRecalls()
		t.releaseExpiredIdle()
		t.lowerUnusedModes()
		t.reviewSlotWaits()
	}
	t.processChanges()
	t.reviewStopped()
	t.processChanges()
	t.GrantDeferred()
}

// SetTime advances the table's clock without expiring anything. Earlier times are ignored.
func (t *Table) SetTime(now int64) { t.now = max(t.now, now) }
