package table

// Tick sets the time, in ns on a clock that runs on while the machine is suspended. It ends the
// leases, cohorts, tries and cached locks that are due, and answers tries of other hosts. The host
// ends its session in lockd/session_loss.go.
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

// SetTime sets the time and does nothing else. The time never goes back.
func (t *Table) SetTime(now int64) { t.now = max(t.now, now) }
