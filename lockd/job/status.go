package job

import (
	"cmp"
	"time"
)

// A State is what `lockfs jobs` says of a job.
type State string

// The states. A job that has failed or was interrupted keeps that state when it becomes overdue.
const (
	Running     State = "running"
	OK          State = "ok"
	Failed      State = "failed"
	Interrupted State = "interrupted"
	Overdue     State = "overdue"
	Unknown     State = "unknown"
)

// States lists all states.
var States = []State{Running, OK, Failed, Interrupted, Overdue, Unknown}

// IsFailure reports whether the last run is known not to have succeeded.
func (s State) IsFailure() bool { return s == Failed || s == Interrupted }

// NeedsAttention reports whether somebody should look at the job.
func (s State) NeedsAttention() bool { return s.IsFailure() || s == Overdue }

// A File is a job's file at one moment.
type File struct {
	Value     []byte
	Attribute []byte
	IsInvalid bool // the value is marked invalid
	IsLocked  bool // a run may be holding the lock
}

// A Status is a job's record, corrected by the value: if the record does not describe the last
// start, the status has that start, and no period and no end.
type Status struct {
	Record
	Outcome State // of the last run, so never Overdue
}

// Status returns what the file says of its job.
func (f File) Status() Status {
	start, err := ParseValue(f.Value)
	r, ok := ParseRecord(f.Attribute)
	s := Status{Record: r, Outcome: Unknown}
	switch {
	case !ok || err != nil || !r.describes(start):
		s.Record = Record{Start: start, LastSuccess: r.LastSuccess, CountedFrom: r.CountedFrom, Overdue: r.Overdue}
	case r.ExitCode != nil && *r.ExitCode == 0:
		s.Outcome = OK
	case r.ExitCode != nil:
		s.Outcome = Failed
	case f.IsLocked:
		s.Outcome = Running
	case f.IsInvalid:
		s.Outcome = Interrupted
	}
	// A run with an unknown outcome may have succeeded. Without this, a job that version 0.5 runs
	// every night would become overdue.
	if ok && s.Outcome == Unknown {
		s.postponeOverdue(start.StartTime)
		if r.End.IsZero() {
			s.postponeOverdue(r.StartTime)
		}
	}
	return s
}

func (s *Status) postponeOverdue(start time.Time) {
	if start.After(s.CountedFrom) {
		s.countFrom(start)
	}
}

// State returns the state of the job at a time.
func (s Status) State(now time.Time) State {
	if !s.Outcome.IsFailure() && !s.Overdue.IsZero() && now.After(s.Overdue) {
		return Overdue
	}
	return s.Outcome
}

// Duration returns how long the last run took, or has taken so far.
func (s Status) Duration(now time.Time) (d time.Duration, isKnown bool) {
	if s.Outcome == Running {
		return max(0, now.Sub(s.StartTime)), true
	}
	return max(0, s.End.Sub(s.StartTime)), !s.End.IsZero()
}

// NextRecord returns the record for a new run. The caller holds the lock.
func (f File) NextRecord(period string, start Start, overdueAfter time.Duration) Record {
	last := f.Status()
	previous, _ := ParseValue(f.Value) // the caller has refused any other value
	countedFrom := cmp.Or(last.CountedFrom, start.StartTime)
	return Record{Period: period, Start: start, Previous: &previous.StartTime, LastSuccess: last.LastSuccess,
		CountedFrom: countedFrom, Overdue: countedFrom.Add(overdueAfter)}
}
