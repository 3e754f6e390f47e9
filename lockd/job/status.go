package job

import (
	"cmp"
	"time"
)

// A State is a job's state as shown by `lockfs jobs`.
type State string

// The possible states. A job that failed or was interrupted keeps that state even once it is
// overdue.
const (
	Running     State = "running"
	OK          State = "ok"
	Failed      State = "failed"
	Interrupted State = "interrupted"
	Overdue     State = "overdue"
	Unknown     State = "unknown"
)

var States = []State{Running, OK, Failed, Interrupted, Overdue, Unknown}

// IsFailure reports whether the last run is known not to have succeeded.
func (s State) IsFailure() bool { return s == Failed || s == Interrupted }

// NeedsAttention reports whether the job has failed, was interrupted or is overdue.
func (s State) NeedsAttention() bool { return s.IsFailure() || s == Overdue }

// A File is a snapshot of a job's file: its value, attributes and lock.
type File struct {
	Value      []byte
	Generation uint64 // of the value
	Attribute  []byte
	History    []byte
	IsInvalid  bool // the value is marked invalid

	IsLocked bool   // a process may be holding the lock in EX
	Token    uint64 // fencing token of that lock; 0: unknown
	IsKeyed  bool   // it is a --max-outage lock, which never outlasts its command by much
}

// LastStart returns when the job was last started. The value says so, unless it has been emptied.
func (f File) LastStart() (Start, error) {
	r, ok := ParseRecord(f.Attribute)
	if len(f.Value) > 0 || !ok || !r.ResetTime.IsZero() {
		return ParseValue(f.Value)
	}
	// A run that has ended but kept Previous could not start its command.
	isNeverStarted := r.Previous != nil && (r.ExitCode != nil || f.Generation == r.PreviousGeneration)
	if isNeverStarted {
		return Start{StartTime: *r.Previous}, nil
	}
	return r.Start, nil
}

// IsJob reports whether a job has ever been called on the file.
func (f File) IsJob() bool { return len(f.Value) > 0 || len(f.Attribute) > 0 }

// MayLackRun reports whether the file is a job's as a restored snapshot had it, so that the job may
// have run since without a trace. writtenAt is when the value was last written. Emptying the value
// does not count, because any script may do that.
func (f File) MayLackRun(restoredAt, writtenAt time.Time) bool {
	r, _ := ParseRecord(f.Attribute)
	hasNewValue := len(f.Value) > 0 && writtenAt.After(restoredAt)
	hasNewRecord := r.StartTime.After(restoredAt) || r.ResetTime.After(restoredAt)
	return f.IsJob() && !hasNewValue && !hasNewRecord
}

// A Status is what is known about a job's last run. Each job has a file, which stores a start time
// and host as its contents, and a [Record] as an attribute. If the two describe different runs, the
// contents take precedence, and Period and End are left unset.
type Status struct {
	Record
	Outcome State // of the last run, so never Overdue
	// LastRun is the run that the stored [Record] describes, or zero if no Record is stored. Unlike
	// Outcome, it is set even if the file's contents do not match the Record, for example because
	// the job has been reset.
	LastRun Run
}

// outcomeWithoutEnd infers the outcome of a run whose record r has no end time or exit code.
func (f File) outcomeWithoutEnd(r Record) State {
	start, _ := ParseValue(f.Value) // a foreign value is not the run's
	mayHoldLock := f.IsLocked && (r.Token == 0 || f.Token <= r.Token)
	// An invalid value proves that the run was interrupted only if the run has written the value;
	// otherwise an earlier holder may have left the mark. An outage also marks the value invalid,
	// even though a command under a keyed lock keeps running.
	isMarkConclusive := r.equal(start) && !f.IsKeyed
	switch {
	case mayHoldLock && (!f.IsInvalid || !isMarkConclusive):
		return Running
	case f.IsInvalid:
		return Interrupted
	case !r.equal(start) && r.WouldRecordEnd():
		return Interrupted // the run never wrote the value, or a later write cleared the invalid mark
	}
	return Unknown
}

// Status derives the job's status from its file.
func (f File) Status() Status {
	start, err := f.LastStart()
	r, ok := ParseRecord(f.Attribute)
	s := Status{Record: r, Outcome: Unknown}
	if ok {
		s.LastRun = r.Run(f.outcomeWithoutEnd(r))
	}

	if ok && err == nil && r.describes(start) {
		s.Outcome = s.LastRun.Outcome
	} else {
		s.Record = Record{Start: start, LastSuccess: r.LastSuccess, CountedFrom: r.CountedFrom, Overdue: r.Overdue}
	}

	if s.Outcome == OK {
		s.postponeOverdue(r.End) // a record that version 0.6 wrote counts from the start
	}
	// A run with an unknown outcome may have succeeded. Without this rule, a job would become
	// overdue even though it runs every night with -F.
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

// State returns the job's state at the given time. The state is the outcome of the last run, or
// Overdue if the job is late. A failed or interrupted job keeps that state even when it is late.
func (s Status) State(now time.Time) State {
	if !s.Outcome.IsFailure() && !s.Overdue.IsZero() && now.After(s.Overdue) {
		return Overdue
	}
	return s.Outcome
}

// IsRetrying reports whether the job is running again after a run that failed or was interrupted.
func (s Status) IsRetrying() bool { return s.Outcome == Running && s.PreviousFailure.IsFailure() }

// NeedsAttention is like [State.NeedsAttention], but a failure counts until the next run has ended.
// Otherwise a job whose attempts follow each other closely would almost never be reported.
func (s Status) NeedsAttention(now time.Time) bool {
	return s.State(now).NeedsAttention() || s.IsRetrying()
}

// Duration returns how long the last run took, or has taken so far.
func (s Status) Duration(now time.Time) (d time.Duration, isKnown bool) {
	return s.Run(s.Outcome).Duration(now)
}

// NextRecord returns the record for a new run. The caller holds the lock.
func (f File) NextRecord(period string, start Start, overdueAfter time.Duration) Record {
	last := f.Status()
	previous, _ := f.LastStart() // the caller has already rejected unparsable values
	countedFrom := cmp.Or(last.CountedFrom, start.StartTime)
	next := Record{Period: period, Start: start, Previous: &previous.StartTime, PreviousGeneration: f.Generation,
		LastSuccess: last.LastSuccess, CountedFrom: countedFrom, Overdue: countedFrom.Add(overdueAfter)}
	if last.Outcome.IsFailure() {
		next.PreviousFailure = last.Outcome
	}
	return next
}
