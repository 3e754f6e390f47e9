package job

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/lockfs/lockfs/lockd/state"
)

// Attribute is the name of the extended attribute that holds the Record.
const Attribute = state.XattrJob

// MaxText is the maximum size of an encoded [Record] in bytes. It is also the most that
// [ParseValue] reads from the contents of a job's file.
const MaxText = 1024

// timeLayout is RFC 3339, except that UTC is written as "+00:00" rather than "Z".
const timeLayout = "2006-01-02T15:04:05-07:00"

// A Start says when and where a job was started. The zero value means never.
type Start struct {
	StartTime time.Time `json:"started"` // in whole seconds, and in the zone of the job's schedule
	Host      string    `json:"host"`
}

func (s Start) equal(other Start) bool {
	return s.StartTime.Equal(other.StartTime) && s.Host == other.Host
}

// ErrNoStart means that a value was not written by --once-per.
var ErrNoStart = errors.New("its value is not a --once-per record")

// ParseValue parses the value of a job's file. An empty value gives the zero Start. Only the first
// line counts, because the job may append notes of its own.
func ParseValue(value []byte) (Start, error) {
	text := strings.TrimPrefix(string(value[:min(len(value), MaxText)]), "\ufeff")
	firstLine, _, _ := strings.Cut(strings.TrimSpace(text), "\n")
	words := strings.Fields(firstLine)
	if len(words) == 0 {
		return Start{}, nil
	}
	if len(words) < 2 || !strings.EqualFold(words[0], "started") {
		return Start{}, ErrNoStart
	}
	t, err := time.Parse(time.RFC3339, strings.ToUpper(words[1]))
	if err != nil || !isPlausible(t) {
		return Start{}, ErrNoStart
	}
	return Start{StartTime: t, Host: strings.Join(words[min(3, len(words)):], " ")}, nil
}

// isPlausible reports whether t can be encoded as JSON. Go parses some zone offsets that it refuses
// to encode, and a single timestamp with such an offset would break the whole status page.
func isPlausible(t time.Time) bool {
	_, err := t.MarshalText()
	return err == nil
}

// Value returns the contents of a job's file for a run that started at s.StartTime on s.Host.
func (s Start) Value() []byte {
	return fmt.Appendf(nil, "started %s on %s\n", s.StartTime.Format(timeLayout), s.Host)
}

// ResetValue is the value of a job that an operator has allowed to start again. It has no start, but
// unlike an empty value it cannot come from a script that only wanted the lock.
const ResetValue = "\n"

// A Record describes the last run of a job. It is stored as JSON in an extended attribute of the
// job's file (see [Attribute]). Later versions may add keys.
type Record struct {
	Period string `json:"period"` // as given on the command line
	Start
	// Previous is the time of the last start before this run, or the zero time if there was none. A
	// run may fail before it writes its own start time. If the value still matches Previous, readers
	// know that no later run has started.
	//
	// A run that did write the value sets Previous to nil when it finishes.
	Previous *time.Time `json:"previous,omitempty"`
	// PreviousGeneration is the value's generation before this run. It tells a value that the run
	// never wrote from one that was emptied later.
	PreviousGeneration uint64 `json:"previous-generation,omitempty,string"`
	// ResetTime is when an operator allowed the job to start again, or zero.
	ResetTime time.Time `json:"reset,omitzero"`
	// Token is the fencing token of the lock under which the job ran. It distinguishes this run
	// from later ones, even if they start in the same second. Version 0.6 does not record it.
	Token  uint64 `json:"token,omitempty"`
	NoFork bool   `json:"no-fork,omitempty"` // the run uses -F, so it records no end
	// Command is the [Checksum] of the command line. Version 0.13 does not record it.
	Command string `json:"command,omitempty"`
	// PreviousFailure is the outcome of the run before this one, if that was Failed or Interrupted.
	// Version 0.7 does not record it.
	PreviousFailure State `json:"previous-failure,omitempty"`

	End      time.Time `json:"ended,omitzero"`
	ExitCode *int      `json:"exit,omitempty"` // nil if End is zero

	LastSuccess time.Time `json:"last-success,omitzero"` // when the last successful run started
	// CountedFrom is the end of the last successful run or, if there is none, the start of the
	// first run. The job becomes overdue a fixed time later, at Overdue.
	CountedFrom time.Time `json:"counted-from"`
	Overdue     time.Time `json:"overdue"`
}

// WouldRecordEnd reports whether the run records its end, unless it is killed or loses its lock.
func (r Record) WouldRecordEnd() bool { return r.Token != 0 && !r.NoFork }

// Finish records the end of the run.
func (r *Record) Finish(end time.Time, exitCode int) {
	r.End, r.ExitCode = end.Truncate(time.Second), &exitCode
	if exitCode == 0 {
		r.LastSuccess = r.StartTime
		r.restartOverdueTimer(r.End)
	}
}

// restartOverdueTimer makes the given time the new r.CountedFrom, and shifts r.Overdue by the same
// amount.
func (r *Record) restartOverdueTimer(start time.Time) {
	r.CountedFrom, r.Overdue = start, start.Add(r.Overdue.Sub(r.CountedFrom))
}

// endSize is an upper bound on the bytes that Finish adds to an encoded record.
const endSize = 128

// Text encodes the record as an attribute value. The record of an unfinished run is padded to leave
// space for the end time and exit code. They can then be saved even if the job has filled the disk
// or exhausted the user's quota.
func (r Record) Text() ([]byte, error) {
	text, err := json.MarshalIndent(r, "", " ")
	if r.End.IsZero() {
		text = append(text, bytes.Repeat([]byte{' '}, endSize)...)
	}
	return text, err
}

// ParseRecord parses the output of [Record.Text]. ok is false if the record is malformed or
// incomplete.
func ParseRecord(text []byte) (r Record, ok bool) {
	if len(text) > MaxText || json.Unmarshal(text, &r) != nil {
		return Record{}, false
	}
	hasRequiredFields := r.Period != "" && !r.StartTime.IsZero() && !r.CountedFrom.IsZero()
	isComplete := hasRequiredFields && r.End.IsZero() == (r.ExitCode == nil)
	isPrintable := !strings.ContainsFunc(r.Period+r.Host, isUnprintable) && r.hasPlausibleTimes()
	if !isComplete || !isPrintable || !r.Overdue.After(r.CountedFrom) {
		return Record{}, false
	}
	return r, true
}

func (r *Record) hasPlausibleTimes() bool {
	return isPlausible(r.StartTime) && isPlausible(r.LastSuccess) &&
		isPlausible(r.End) && isPlausible(r.Overdue) && isPlausible(r.ResetTime)
}

func isUnprintable(c rune) bool { return !unicode.IsPrint(c) || c == unicode.ReplacementChar }

// describes reports whether r describes the job's latest run, given its last start. That must be
// either the run's own start or, if the run failed to write the value, r.Previous.
func (r Record) describes(s Start) bool {
	isOfStart := r.equal(s) || (r.Previous != nil && r.Previous.Equal(s.StartTime))
	return isOfStart && r.ResetTime.IsZero()
}
