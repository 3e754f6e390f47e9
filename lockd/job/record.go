package job

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/lockfs/lockfs/lockd/state"
)

// Attribute is the name of the extended attribute that holds the Record.
const Attribute = state.XattrJob

// MaxText is the largest size of a record, and how much of a value is parsed.
const MaxText = 1024

// timeLayout is RFC 3339, with a numeric offset for UTC too.
const timeLayout = "2006-01-02T15:04:05-07:00"

// A Start says when and where a job was started. The zero value means never.
type Start struct {
	Time time.Time // in whole seconds, and in the zone of the job's schedule
	Host string
}

// ErrNoStart means that a value was not written by --once-per.
var ErrNoStart = errors.New("its value is no record of --once-per")

// ParseValue parses the value of a job's file. An empty value gives the zero Start.
func ParseValue(value []byte) (Start, error) {
	words := strings.Fields(strings.TrimPrefix(string(value[:min(len(value), MaxText)]), "\ufeff"))
	if len(words) == 0 {
		return Start{}, nil
	}
	if len(words) < 2 || !strings.EqualFold(words[0], "started") {
		return Start{}, ErrNoStart
	}
	t, err := time.Parse(time.RFC3339, strings.ToUpper(words[1]))
	if err != nil {
		return Start{}, ErrNoStart
	}
	return Start{Time: t, Host: strings.Join(words[min(3, len(words)):], " ")}, nil
}

// Value returns the value that names the start.
func (s Start) Value() []byte {
	return fmt.Appendf(nil, "started %s on %s\n", s.Time.Format(timeLayout), s.Host)
}

// A Record describes the last run of a job.
type Record struct {
	Period string // as the command line gives it
	Start  Start
	// Previous is the time in the value that Start replaces, or the zero time for an empty value.
	// With it, the record also describes a run that failed before it could write the value. It is
	// nil once a run that did write the value has ended.
	Previous *time.Time

	End      time.Time // zero: none is recorded
	ExitCode int

	LastSuccess  time.Time // the start of that run; zero: none
	Overdue      time.Time // when the job becomes overdue
	OverdueAfter time.Duration
}

// Succeed moves the last success, and with it the overdue time, to the record's own run.
func (r *Record) Succeed() {
	r.LastSuccess, r.Overdue = r.Start.Time, r.Start.Time.Add(r.OverdueAfter)
}

// Text returns the attribute: one key=value pair on each line.
func (r Record) Text() []byte {
	text := fmt.Appendf(nil, "period=%s\nstarted=%s\nhost=%s\n", r.Period, r.Start.Time.Format(timeLayout), r.Start.Host)
	switch {
	case r.Previous == nil:
	case r.Previous.IsZero():
		text = append(text, "previous=none\n"...)
	default:
		text = fmt.Appendf(text, "previous=%s\n", r.Previous.Format(timeLayout))
	}
	if !r.End.IsZero() {
		text = fmt.Appendf(text, "ended=%s\nexit=%d\n", r.End.Format(timeLayout), r.ExitCode)
	}
	if !r.LastSuccess.IsZero() {
		text = fmt.Appendf(text, "last-success=%s\n", r.LastSuccess.Format(timeLayout))
	}
	return fmt.Appendf(text, "overdue=%s\noverdue-after=%v\n", r.Overdue.Format(timeLayout), r.OverdueAfter)
}

// ParseRecord is the reverse of Text. It ignores keys that it does not know, which a later version
// may add.
func ParseRecord(text []byte) (r Record, ok bool) {
	if len(text) > MaxText {
		return Record{}, false
	}
	hasExitCode := false
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSuffix(line, "\n")
		key, value, isPair := strings.Cut(line, "=")
		if !isPair || strings.ContainsFunc(line, isUnprintable) || r.setField(key, value) != nil {
			return Record{}, false
		}
		hasExitCode = hasExitCode || key == "exit"
	}
	if r.Period == "" || r.Start.Time.IsZero() || r.Overdue.IsZero() || r.OverdueAfter <= 0 || hasExitCode == r.End.IsZero() {
		return Record{}, false
	}
	return r, true
}

func isUnprintable(c rune) bool { return !unicode.IsPrint(c) || c == unicode.ReplacementChar }

func (r *Record) setField(key, value string) (err error) {
	switch key {
	case "period":
		r.Period = value
	case "started":
		r.Start.Time, err = time.Parse(time.RFC3339, value)
	case "host":
		r.Start.Host = value
	case "previous":
		r.Previous = new(time.Time)
		if value != "none" {
			*r.Previous, err = time.Parse(time.RFC3339, value)
		}
	case "ended":
		r.End, err = time.Parse(time.RFC3339, value)
	case "exit":
		r.ExitCode, err = strconv.Atoi(value)
	case "last-success":
		r.LastSuccess, err = time.Parse(time.RFC3339, value)
	case "overdue":
		r.Overdue, err = time.Parse(time.RFC3339, value)
	case "overdue-after":
		r.OverdueAfter, err = time.ParseDuration(value)
	}
	return err
}

// describes reports whether the record belongs to a value that names this start.
func (r Record) describes(s Start) bool {
	isOwnStart := r.Start.Time.Equal(s.Time) && r.Start.Host == s.Host
	return isOwnStart || (r.Previous != nil && r.Previous.Equal(s.Time))
}
