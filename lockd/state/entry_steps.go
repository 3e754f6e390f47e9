package state

// Applying an entry must not take long, because session renewals queue behind it. Entry size is
// limited, so only work that grows with the state needs a bound. That work is measured in steps,
// which are the same on every host. Each kind of work has a budget per entry:
//
//	commands            ──► maxWorkSteps ──► remaining session commands get SeqGap
//	session teardown    ──► maxWorkSteps ──► WorkDeferred, see session_teardown.go
//	deadlock detection  ──► shortSteps   ──► SearchDeferred, see deadlock_search.go
//
// A command always runs to completion once it has started. Step counts determine in which entry
// something happens, so they are part of the format level.

// Costs in steps. One step is about 10 ns, the time to visit one list element.
const (
	stepLookup   = 16  // to find a node or a report
	stepChange   = 256 // to change a lock, report or node
	maxWorkSteps = 1 << 20
)

// BoundsEntryWork reports whether the format level limits the work done per entry. At older levels,
// a single entry tears down a session of any size, and always executes all its commands.
func (v *View) BoundsEntryWork() bool { return v.level >= 4 }

// HasDeferredWork reports whether the state needs more entries to finish deferred work; see
// [WorkDeferred].
func (v *View) HasDeferredWork() bool { return v.closingSessions.Len() > 0 || v.HasDeferredDelays() }

// HasDeferredDelays reports whether an entry ran out of steps before it had checked all lock delays
// for expiry. Only a Renew command can finish that work, because the check needs the leader's
// current time, which only that command carries.
func (v *View) HasDeferredDelays() bool { return v.nextDelay != 0 }

// SetStepsPerEntry overrides the step budget (maxWorkSteps), so that a simulation can exercise
// deferred work with only a few locks. All states that apply the same log must use the same budget,
// including any restored from a snapshot.
func (s *State) SetStepsPerEntry(steps int) { s.stepsPerEntry = steps }

// spendSteps charges steps to the current entry's budget.
func (s *State) spendSteps(steps int) { s.workSteps -= steps }

// hasSteps reports whether the current entry has budget left to start more work.
func (s *State) hasSteps() bool { return s.workSteps > 0 || !s.cur.BoundsEntryWork() }

// continueWork continues releasing the locks of sessions that have ended. It is called at the end
// of every entry. The work has its own step budget, so it makes progress even if the entry's
// commands have used up theirs.
func (s *State) continueWork() {
	s.commandSteps, s.workSteps = s.stepsPerEntry-s.workSteps, s.stepsPerEntry
	s.continueTeardowns()
	if s.cur.HasDeferredWork() {
		s.emit(Change{Kind: WorkDeferred})
	}
}
