package job

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"
)

// The extended attributes that hold a job's history and output. They are separate from [Attribute]
// so that the record there stays small.
const (
	HistoryAttribute = Attribute + "-history" // finished runs, as a JSON array, newest first
	OutputAttribute  = Attribute + "-output"  // see [Output]
)

const (
	MaxRuns      = 30      // runs kept in a history
	MaxAttribute = 4 << 10 // size limit in bytes for the history, or the output with its header
	MaxOutput    = 3 << 10 // bytes of output kept
)

// Errors for attributes that cannot be parsed, for example because another program wrote them.
var (
	ErrHistory = errors.New("the attribute " + HistoryAttribute + " is malformed")
	ErrOutput  = errors.New("the attribute " + OutputAttribute + " is malformed")
)

// A Run is one attempt to run a job.
type Run struct {
	Start
	Outcome  State     `json:"state"` // never Overdue
	End      time.Time `json:"ended,omitzero"`
	ExitCode *int      `json:"exit,omitempty"`  // nil if End is zero
	Token    uint64    `json:"token,omitempty"` // see Record.Token; kept only for the newest run in a history
}

// Run converts the record to a [Run]. The run's outcome is derived from the exit code. If the
// record has no exit code, the run gets the given outcome instead.
func (r Record) Run(outcome State) Run {
	switch {
	case r.ExitCode == nil:
	case *r.ExitCode == 0:
		outcome = OK
	default:
		outcome = Failed
	}
	return Run{Start: r.Start, Outcome: outcome, End: r.End, ExitCode: r.ExitCode, Token: r.Token}
}

// Duration returns how long the run took, or has taken so far.
func (r Run) Duration(now time.Time) (d time.Duration, isKnown bool) {
	if r.Outcome == Running {
		return max(0, now.Sub(r.StartTime)), true
	}
	return max(0, r.End.Sub(r.StartTime)), !r.End.IsZero()
}

func (r Run) isValid() bool {
	hasEnd := r.Outcome == OK || r.Outcome == Failed
	hasValidOutcome := hasEnd || r.Outcome == Interrupted || r.Outcome == Unknown
	endMatchesOutcome := hasEnd == (r.ExitCode != nil) && hasEnd == !r.End.IsZero()
	if !hasValidOutcome || !endMatchesOutcome || r.StartTime.IsZero() {
		return false
	}
	return isPlausible(r.StartTime) && isPlausible(r.End) && !strings.ContainsFunc(r.Host, isUnprintable)
}

// A History lists the runs of a job, newest first.
//
// When a run finishes, it updates the job's [Record] and then adds itself to the history. If it
// fails between those steps, readers derive the missing entry from the Record. The next run adds
// that entry before it writes a Record of its own.
type History []Run

// ParseHistory parses the output of [History.Text]. Empty input yields an empty history.
func ParseHistory(text []byte) (History, error) {
	var h History
	if len(text) == 0 {
		return nil, nil
	}
	if len(text) > MaxAttribute || json.Unmarshal(text, &h) != nil || slices.ContainsFunc(h, func(r Run) bool { return !r.isValid() }) {
		return nil, ErrHistory
	}
	return h[:min(len(h), MaxRuns)], nil
}

// IsNewest reports whether the run is the newest one in the history.
func (h History) IsNewest(r Run) bool {
	return len(h) > 0 && h[0].Token == r.Token && h[0].equal(r.Start)
}

// With returns the history with r as its newest run. If r is the zero Run, the history is
// unchanged.
func (h History) With(r Run) History {
	if r.StartTime.IsZero() || h.IsNewest(r) {
		return h
	}
	all := append(History{r}, h[:min(len(h), MaxRuns-1)]...)
	if len(all) > 1 {
		all[1].Token = 0
	}
	return all
}

// Text encodes the history as an attribute value, dropping the oldest runs until it fits.
func (h History) Text() ([]byte, error) {
	text, err := json.Marshal(h)
	if len(text) > MaxAttribute {
		return h[:len(h)-1].Text()
	}
	return text, err
}

// Runs returns the job's history, including its last run. If the error is ErrHistory, the result
// contains only the last run.
func (f File) Runs() (History, error) {
	h, err := ParseHistory(f.History)
	return h.With(f.Status().LastRun), err
}

// Output is the tail of a run's output. It is stored in an extended attribute, as one line of JSON
// that describes the run, followed by the raw bytes.
type Output struct {
	Run   Run
	UID   *uint32 // the user who stored it, as recorded by the daemon; nil if unknown
	Bytes []byte  // at most MaxOutput
}

// outputHeader is the first line of an encoded Output.
type outputHeader struct {
	Run
	UID *uint32 `json:"uid,omitempty"`
}

// Text encodes the output as an attribute value.
func (o Output) Text() ([]byte, error) {
	header, err := json.Marshal(outputHeader{o.Run, o.UID})
	return slices.Concat(header, []byte{'\n'}, o.Bytes), err
}

// ParseOutput parses the result of [Output.Text].
func ParseOutput(text []byte) (Output, error) {
	header, rest, hasHeader := bytes.Cut(text, []byte{'\n'})
	if !hasHeader || len(text) > MaxAttribute {
		return Output{}, ErrOutput
	}
	var h outputHeader
	if json.Unmarshal(header, &h) != nil || !h.isValid() {
		return Output{}, ErrOutput
	}
	return Output{Run: h.Run, UID: h.UID, Bytes: rest}, nil
}

// SetOutputUID returns an encoded [Output] with the given UID. It returns malformed text unchanged.
func SetOutputUID(text []byte, uid uint32) []byte {
	o, err := ParseOutput(text)
	if err != nil {
		return text
	}
	o.UID = &uid
	changed, _ := o.Text() // ParseOutput accepts only what can be encoded
	return changed
}
