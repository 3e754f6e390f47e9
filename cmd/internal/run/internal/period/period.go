// Package period has the rules of `lockfs run --once-per`. It reads no clock.
//
// cron fires by its host's own clock. So the hosts agree on the period of a call although their
// clocks differ, if each takes it from its own clock. A least distance between two runs would
// drift, and skip days.
package period

import (
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/lockfs/lockfs/fs/duration"
)

// A Period is a length that divides the calendar. The zero value is none.
type Period time.Duration

const day = 24 * time.Hour

const (
	week  = Period(7 * day) // from Monday
	month = Period(31 * day)
)

var errSyntax = errors.New("expected a time that divides an hour (10s, 5m), whole hours that divide a day (1h, 6h), 1d, 1w or month")

// Parse parses a period as the command line has it.
func Parse(text string) (Period, error) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "1w":
		return week, nil
	case "month":
		return month, nil
	}
	d, err := duration.Parse(text)
	hasUnit := strings.ContainsFunc(text, unicode.IsLetter)
	if err != nil || d <= 0 || !hasUnit || (d%time.Second != 0 || time.Hour%d != 0) && (d%time.Hour != 0 || day%d != 0) {
		return 0, errSyntax
	}
	return Period(d), nil
}

// Between returns how many periods begin after one time, up to another one. The number is negative
// if the second time lies in an earlier period.
//
// Periods of up to an hour compare as instants, since the wall clock repeats an hour in autumn.
// Longer ones compare by the wall clock of each time, so that a daily job runs once in two zones.
func (p Period) Between(from, to time.Time) int64 {
	if time.Duration(p) <= time.Hour {
		_, offset := from.Zone()
		zone := time.FixedZone("", offset)
		from, to = from.In(zone), to.In(zone)
	}
	return p.number(to) - p.number(from)
}

// number numbers the periods by the wall clock.
func (p Period) number(t time.Time) int64 {
	if p == month {
		return int64(t.Year())*12 + int64(t.Month())
	}
	_, offset := t.Zone()
	sinceMonday := t.Unix() + int64(offset) - time.Time{}.Unix() // of the year 1
	return sinceMonday / int64(time.Duration(p)/time.Second)
}

// FormatRecord returns the value that says when a host has started the job.
func FormatRecord(start time.Time, host string) []byte {
	return fmt.Appendf(nil, "started %s on %s\n", start.Format("2006-01-02T15:04:05-07:00"), host)
}

// ErrNoRecord says that a value was not made by FormatRecord.
var ErrNoRecord = errors.New("its value is no record of --once-per")

// An AheadError says that a record is more than a period ahead of the clock.
type AheadError struct{ Start time.Time }

func (e AheadError) Error() string {
	return "the last start is recorded for " + e.Start.Format(time.RFC3339) + ", more than a period ahead of this host's clock"
}

// HasRun reports whether a value records the period of a call, or a later one. An empty value
// records none.
func (p Period) HasRun(value []byte, call, now time.Time) (bool, error) {
	words := strings.Fields(strings.ToUpper(strings.TrimPrefix(string(value), "\ufeff")))
	if len(words) == 0 {
		return false, nil
	}
	if len(words) < 2 || words[0] != "STARTED" {
		return false, ErrNoRecord
	}
	start, err := time.Parse(time.RFC3339, words[1])
	switch {
	case err != nil:
		return false, ErrNoRecord
	case p.Between(start, now) < -1:
		return false, AheadError{start}
	}
	return p.Between(start, call) <= 0, nil
}
