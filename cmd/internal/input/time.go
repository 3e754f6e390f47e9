package input

import (
	"strings"
	"time"
)

// PastTime parses a date with an optional time, or a time of day, which means its last occurrence.
func PastTime(text string, now time.Time) (time.Time, bool) { return parseTime(text, now, -1) }

// FutureTime is PastTime for the next occurrence of a time of day.
func FutureTime(text string, now time.Time) (time.Time, bool) { return parseTime(text, now, 1) }

// parseTime moves a time of day by one day if it is not in the direction from now, which is -1 or 1.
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
	text = strings.Replace(text, "T", " ", 1)
	for _, layout := range []string{time.DateOnly, "2006-01-02 15:04", time.DateTime, time.DateTime + "Z07:00", time.DateTime + "Z0700"} {
		if at, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			return at, true
		}
	}
	return time.Time{}, false
}
