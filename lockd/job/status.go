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
	History   []byte
	IsInvalid bool // the value is marked invalid

	IsLocked bool   // a process may be holding the lock in EX
	Token    uint64 // of that lock; 0: not known
	IsKeyed  bool   // it is a --max-outage lock, which never outlasts its command by much
}

// A Status is a job's record, corrected by the value: if the record does not describe the last
// start, the status has that start, and no period and no end.
type Status struct {
	Record
	Outcome State // of the last run, so never Overdue
	// LastRun is the run in the uncorrected record, or zero if there is none. It keeps its outcome
	// when somebody empties the file.
	LastRun Run
}

// outcomeWithoutEnd returns the outcome of a record's run if it has recorded no end. start is the
// one in the value.
func (f File) outcomeWithoutEnd(r Record, start Start) State {
	mayHoldLock := f.IsLocked && (r.Token == 0 || f.Token <= r.Token)
	// Until the run writes the value, the mark is that of an earlier holder. And an outage sets it
	// although a command under a keyed lock continues.
	isMarkConclusive := r.equal(start) && !f.IsKeyed
	switch {
	case mayHoldLock && (!f.IsInvalid || !isMarkConclusive):
		return Running
	case f.IsInvalid:
		return Interrupted
	}
	return Unknown
}

// Status returns what the file says of its job.
func (f File) Status() Status {
	start, err := ParseValue(f.Value)
	r, ok := ParseRecord(f.Attribute)
	s := Status{Record: r, Outcome: Unknown}
	if ok {
		s.LastRun = r.Run(f.outcomeWithoutEnd(r, start))
	}
	if ok && err == nil && r.describes(start) {
		s.Outcome = s.LastRun.Outcome
	} else {
		s.Record = Record{Start: start, LastSuccess: r.LastSuccess, CountedFrom: r.CountedFrom, Overdue: r.Overdue}
	}
	if s.LastRun.Outcome == Unknown && !r.equal(start) && r.Token != 0 && !r.NoFork {
		s.LastRun.Outcome = Interrupted // it never wrote the value, or a later write has cleared the mark
	}
	if s.Outcome == OK {
		s.postponeOverdue(r.End) // version 0.6 counts from the start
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
		s.restartOverdueTimer(start)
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
	return s.Run(s.Outcome).Duration(now)
}

// NextRecord returns the record for a new run. The caller holds the lock.
func (f File) NextRecord(period string, start Start, overdueAfter time.Duration) Record {
	last := f.Status()
	previous, _ := ParseValue(f.Value) // the caller has refused any other value
	countedFrom := cmp.Or(last.CountedFrom, start.StartTime)
	return Record{Period: period, Start: start, Previous: &previous.StartTime, LastSuccess: last.LastSuccess,
		CountedFrom: countedFrom, Overdue: countedFrom.Add(overdueAfter)}
}
