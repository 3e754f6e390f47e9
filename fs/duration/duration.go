// Package duration parses human-readable durations. All flags, settings, aliases and extended
// attributes use it.
//
// The Go API of this package has no compatibility promise.
package duration

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"
)

var (
	errSyntax = errors.New("expected seconds, such as 5 or 0.5, or a duration, such as 500ms, 2m, 1h30m or 7d")
	errRange  = errors.New("the duration is too long")
)

// units maps unit names to their lengths. Months and years are omitted, because their length
// varies.
var units = map[string]time.Duration{
	"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond, "μs": time.Microsecond,
	"ms": time.Millisecond, "msec": time.Millisecond, "millisecond": time.Millisecond, "milliseconds": time.Millisecond,
	"s": time.Second, "sec": time.Second, "secs": time.Second, "second": time.Second, "seconds": time.Second,
	"m": time.Minute, "min": time.Minute, "mins": time.Minute, "minute": time.Minute, "minutes": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hrs": time.Hour, "hour": time.Hour, "hours": time.Hour,
	"d": 24 * time.Hour, "day": 24 * time.Hour, "days": 24 * time.Hour,
	"w": 7 * 24 * time.Hour, "week": 7 * 24 * time.Hour, "weeks": 7 * 24 * time.Hour,
}

// term matches a number and its unit at the start of a string.
var term = regexp.MustCompile(`^([0-9.]+)\s*(\pL+)\s*`)

// Parse parses a number of seconds, or a sequence of numbers with units: 5, 0.5, 1h30m, 7d, "2
// hours 5 min". It accepts everything that time.ParseDuration does, with the same result, so the
// result may be negative. Units are case-insensitive, but "M" is rejected because systemd uses it
// for months.
func Parse(text string) (time.Duration, error) {
	text = strings.TrimSpace(text)
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	if seconds, err := strconv.ParseFloat(text, 64); err == nil {
		return fromNanoseconds(seconds * float64(time.Second))
	}

	var sum float64
	for {
		m := term.FindStringSubmatch(text)
		if m == nil {
			return 0, errSyntax
		}
		number, err := strconv.ParseFloat(m[1], 64)
		unit, isKnown := units[strings.ToLower(m[2])]
		if err != nil || !isKnown || m[2] == "M" {
			return 0, errSyntax
		}
		sum += number * float64(unit)
		if text = text[len(m[0]):]; text == "" {
			return fromNanoseconds(sum)
		}
	}
}

// ParseAge parses how long ago something happened: 7d, -7d or "7 days ago". It rejects a bare
// number, which could mean seconds, an hour of the day, a year or a Unix timestamp.
func ParseAge(text string) (age time.Duration, ok bool) {
	text = strings.TrimPrefix(strings.TrimSuffix(text, "ago"), "-")
	age, err := Parse(text)
	return age, err == nil && age > 0 && strings.ContainsFunc(text, unicode.IsLetter)
}

func fromNanoseconds(n float64) (time.Duration, error) {
	switch {
	case math.IsNaN(n):
		return 0, errSyntax
	case math.Abs(n) >= math.MaxInt64:
		return 0, errRange
	}
	return time.Duration(math.Round(n)), nil
}
