package state

// An entry must not keep a host busy for long, since renewals of sessions wait behind it. The size
// of an entry is limited, so only the work that grows with the state needs a bound. It is counted
// in steps, which are the same on every host:
//
//	commands of the entry ──► maxWorkSteps ──► further commands of sessions are answered SeqGap
//	sessions that end     ──► maxWorkSteps ──► WorkDeferred, see session_end.go
//	searches for cycles   ──► shortSteps   ──► SearchDeferred, see deadlock_search.go
//
// A command that has begun is completed. The steps decide in which entry something happens, so
// their numbers belong to the format level.

// The cost of work in steps. A step is some 10 ns: a look at one element of a list.
const (
	stepLookup   = 16  // to find a node or a report
	stepChange   = 256 // to change a lock, report or node
	maxWorkSteps = 1 << 20
)

// BoundsEntryWork reports whether the work of one entry is bounded. Below this level an entry ends
// a session of any size, and carries out all its commands.
func (v *View) BoundsEntryWork() bool { return v.level >= 4 }

// HasDeferredWork reports whether the state waits for further entries, see [WorkDeferred].
func (v *View) HasDeferredWork() bool { return v.closingSessions.Len() > 0 || v.HasDeferredDelays() }

// HasDeferredDelays reports whether deferred work needs the leader's clock, which a Renew carries.
func (v *View) HasDeferredDelays() bool { return v.nextDelay != 0 }

// SetStepsPerEntry replaces maxWorkSteps, so that a simulation with few locks has work in parts.
// All states that apply one log need the same number, also one that was read from a snapshot.
func (s *State) SetStepsPerEntry(steps int) { s.stepsPerEntry = steps }

// spendSteps counts steps of the entry.
func (s *State) spendSteps(steps int) { s.workSteps -= steps }

// hasSteps reports whether the entry may begin more work.
func (s *State) hasSteps() bool { return s.workSteps > 0 || !s.cur.BoundsEntryWork() }

// continueWork does the next part of the work that earlier commands have left.
func (s *State) continueWork() {
	s.commandSteps, s.workSteps = s.stepsPerEntry-s.workSteps, s.stepsPerEntry
	s.continueTeardowns()
	if s.cur.HasDeferredWork() {
		s.emit(Change{Kind: WorkDeferred})
	}
}
