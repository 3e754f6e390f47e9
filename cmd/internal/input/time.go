package input

import (
	"strings"
	"time"
)

// PastTime parses a date with an optional time. It also accepts a time of day alone, and then
// returns the most recent occurrence of that time.
func PastTime(text string, now time.Time) (time.Time, bool) { return parseTime(text, now, -1) }

// FutureTime is like PastTime, but a time of day alone means its next occurrence.
func FutureTime(text string, now time.Time) (time.Time, bool) { return parseTime(text, now, 1) }

// parseTime implements PastTime (direction -1) and FutureTime (direction 1). A time of day without
// a date is taken as today's, and then moved by one day if necessary to put it in the past or the
// future, respectively.
func parseTime(text string, now time.Time, direction int) (time.Time, bool) {
	year, month, day := now.Date()
	for _, layout := range []string{"15:04", time.TimeOnly} {
		if clock, err := time.Parse(layout, text); err == nil {
			at := time.Date(year, month, day, clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), now.Location())
			if at.Compare(now) == -direction {
				at = at.AddDate(0, 0, direction)
			}
			return at, true
		}
	}

	if at, ok := parseZonedTime(text, now.Location()); ok {
		return at, true
	}
	text = strings.Replace(text, "T", " ", 1)
	for _, layout := range []string{time.DateOnly, "2006-01-02 15:04", time.DateTime, time.DateTime + "Z07:00", time.DateTime + "Z0700",
		time.DateTime + " Z07", time.DateTime + " Z0700"} {
		if at, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			return at, true
		}
	}
	return time.Time{}, false
}

// parseZonedTime parses a time such as "2027-01-04 09:00:00 CET". It accepts only UTC and the local
// zone, because abbreviations are ambiguous, and package time would treat an unknown one as UTC.
func parseZonedTime(text string, local *time.Location) (time.Time, bool) {
	space := strings.LastIndexByte(text, ' ')
	wall, err := time.Parse(time.DateTime, text[:max(space, 0)])
	// Try the offsets of the days before and after. When daylight saving time ends, only the
	// abbreviation distinguishes the two occurrences of the repeated hour.
	for _, near := range []time.Time{wall.AddDate(0, 0, -1).In(local), wall.AddDate(0, 0, 1).In(local), wall} {
		if name, offset := near.Zone(); err == nil && name == text[space+1:] {
			return wall.Add(-time.Duration(offset) * time.Second).In(local), true
		}
	}
	return time.Time{}, false
}
