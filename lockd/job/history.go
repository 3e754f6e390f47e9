package job

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"
)

// The attributes that accompany [Attribute]. They are separate because the record must stay small
// enough for version 0.6 to parse.
const (
	HistoryAttribute = Attribute + "-history" // finished runs, as a JSON array, newest first
	OutputAttribute  = Attribute + "-output"  // see [Output]
)

const (
	MaxRuns      = 30      // in a history
	MaxAttribute = 4 << 10 // bytes of the history, or of the output with its header
	MaxOutput    = 3 << 10 // bytes
)

// The errors for an attribute that somebody else has written.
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
	Token    uint64    `json:"token,omitempty"` // as in Record; a history keeps only the newest
}

// Run returns the run that the record describes. The outcome counts only if no end is recorded.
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
	isComplete := (hasEnd || r.Outcome == Interrupted || r.Outcome == Unknown) && hasEnd == (r.ExitCode != nil) && hasEnd != r.End.IsZero()
	return isComplete && !r.StartTime.IsZero() && isPlausible(r.StartTime) && isPlausible(r.End) && !strings.ContainsFunc(r.Host, isUnprintable)
}

// A History lists the runs of a job, newest first.
//
// A run enters itself after it has recorded its end. If it cannot, the next run enters it before it
// replaces the record. Until then, readers add the record's run themselves.
type History []Run

// ParseHistory is the reverse of Text. An empty text is an empty history.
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
	return len(h) > 0 && h[0].Token == r.Token && h[0].Start.equal(r.Start)
}

// With returns a history whose newest run is r. It ignores the zero Run.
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

// Text returns the attribute, without the oldest runs if they do not fit.
func (h History) Text() ([]byte, error) {
	text, err := json.Marshal(h)
	if len(text) > MaxAttribute {
		return h[:len(h)-1].Text()
	}
	return text, err
}

// Runs returns the history of the file, including its last run. After ErrHistory, that is the only
// one.
func (f File) Runs() (History, error) {
	h, err := ParseHistory(f.History)
	return h.With(f.Status().LastRun), err
}

// Output is the end of what a run printed. The attribute holds the run as a line of JSON, followed
// by the bytes.
type Output struct {
	Run   Run
	Bytes []byte // at most MaxOutput
}

// Text returns the attribute.
func (o Output) Text() ([]byte, error) {
	header, err := json.Marshal(o.Run)
	return slices.Concat(header, []byte{'\n'}, o.Bytes), err
}

// ParseOutput is the reverse of Text.
func ParseOutput(text []byte) (Output, error) {
	header, rest, hasHeader := bytes.Cut(text, []byte{'\n'})
	o := Output{Bytes: rest}
	if !hasHeader || len(text) > MaxAttribute || json.Unmarshal(header, &o.Run) != nil || !o.Run.isValid() {
		return Output{}, ErrOutput
	}
	return o, nil
}
