// Package period implements the calendar rules of `lockfs run --once-per`. It never reads the
// clock.
//
// Periods are aligned to the calendar. cron fires by its own host's clock, so if each host also
// derives the period from its own clock, all hosts agree on the period of a call despite clock
// skew. Enforcing a minimum interval between runs instead would drift, and eventually skip days.
package period

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/lockfs/lockfs/fs/duration"
)

// A Period divides the calendar into consecutive intervals, such as days. The zero value means no
// period.
type Period struct {
	length    time.Duration
	firstDay  int           // the starting day, counted from Monday or from the first of the month
	timeOfDay time.Duration // the starting time, as an offset from midnight
}

const (
	day   = 24 * time.Hour
	week  = 7 * day
	month = 31 * day
)

var errSyntax = errors.New("expected a time that divides an hour (10s, 5m), whole hours that divide a day (1h, 6h), 1d, 1w or month")

// Parse parses the argument of --once-per.
func Parse(text string) (Period, error) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "1w":
		return Period{length: week}, nil
	case "month":
		return Period{length: month}, nil
	}
	d, err := duration.Parse(text)
	hasUnit := strings.ContainsFunc(text, unicode.IsLetter)
	if err != nil || d <= 0 || !hasUnit {
		return Period{}, errSyntax
	}
	dividesHour := d%time.Second == 0 && time.Hour%d == 0
	dividesDay := d%time.Hour == 0 && day%d == 0
	if !dividesHour && !dividesDay {
		return Period{}, errSyntax
	}
	return Period{length: d}, nil
}

// StartingAt returns p with its start moved to the time in text, which has the form "[DAY] HH:MM".
func (p Period) StartingAt(text string) (Period, error) {
	text = strings.TrimSpace(text)
	i := strings.LastIndexAny(text, " \t") + 1
	dayText := strings.TrimSpace(text[:i])
	clock, err := time.Parse("15:04", text[i:])
	switch {
	case p.length < time.Hour:
		return p, errors.New("only a period of an hour or more can be moved")
	case err != nil:
		return p, errors.New("expected a time such as 23:00, or a day and a time in quotes, such as 'Sun 23:00' or '15 23:00'")
	}
	p.timeOfDay = (time.Duration(clock.Hour())*time.Hour + time.Duration(clock.Minute())*time.Minute) % p.length
	if dayText != "" {
		p.firstDay, err = p.parseDay(dayText)
	}
	return p, err
}

func (p Period) parseDay(text string) (int, error) {
	switch p.length {
	case week:
		for i := range 7 {
			if name := weekday(i); strings.EqualFold(text, name) || strings.EqualFold(text, name[:3]) {
				return i, nil
			}
		}
		return 0, errors.New("a week starts on a weekday, such as Sun or Sunday")
	case month:
		if n, err := strconv.Atoi(text); err == nil && n >= 1 && n <= 31 {
			return n - 1, nil
		}
		return 0, errors.New("a month starts on a day from 1 to 31")
	}
	return 0, errors.New("only the periods 1w and month start on a day")
}

func weekday(daysAfterMonday int) string { return time.Weekday((daysAfterMonday + 1) % 7).String() }

// IsZero reports whether there is no period.
func (p Period) IsZero() bool { return p.length == 0 }

// String returns the period's canonical form, such as "1d" or "1w from Sun 23:00".
func (p Period) String() string {
	var length, firstDay string
	switch {
	case p.length == month:
		length, firstDay = "month", strconv.Itoa(p.firstDay+1)+" "
	case p.length == week:
		length, firstDay = "1w", weekday(p.firstDay)[:3]+" "
	case p.length == day:
		length = "1d"
	case p.length%time.Hour == 0:
		length = fmt.Sprintf("%dh", p.length/time.Hour)
	case p.length%time.Minute == 0:
		length = fmt.Sprintf("%dm", p.length/time.Minute)
	default:
		length = fmt.Sprintf("%ds", p.length/time.Second)
	}
	if p.firstDay == 0 && p.timeOfDay == 0 {
		return length
	}
	return length + " from " + firstDay + time.Time{}.Add(p.timeOfDay).Format("15:04")
}

// Twice returns the combined length of two consecutive periods that begin at the given time. That
// time matters only for monthly periods, whose length varies.
func (p Period) Twice(from time.Time) time.Duration {
	if p.length == month {
		return from.AddDate(0, 2, 0).Sub(from)
	}
	return 2 * p.length
}

// Between returns the number of period boundaries between two times. The result is 0 if both are in
// the same period, and negative if the second time is in an earlier period than the first.
//
// Periods of up to an hour ignore differences in time zone, because the wall clock repeats an hour
// when daylight saving time ends. Longer periods compare the local dates and times. For example,
// 02:00 on Monday is in the same day in every zone, so a daily job runs only once.
func (p Period) Between(from, to time.Time) int64 {
	if p.length <= time.Hour {
		_, offset := from.Zone()
		zone := time.FixedZone("", offset)
		from, to = from.In(zone), to.In(zone)
	}
	return p.number(to) - p.number(from)
}

// maxEarliness is how early a timer may fire and still count for the period that it was set for.
const maxEarliness = 5 * time.Second

// ImminentStart returns the start of the next period, if that is at most maxEarliness and a tenth of
// a period away. A call at such a time comes from a timer that has fired early.
func (p Period) ImminentStart(now time.Time) (start time.Time, isImminent bool) {
	latest := now.Add(min(maxEarliness, p.length/10))
	// Every period starts at a whole second.
	for t := now.Truncate(time.Second).Add(time.Second); !t.After(latest); t = t.Add(time.Second) {
		if p.Between(now, t) > 0 {
			return t, true
		}
	}
	return time.Time{}, false
}

// Since is like [Period.Between], but for deciding whether a job is due. The start argument is when
// the job last started, and call is when it was invoked again.
//
// The host that recorded the start may have ignored CRON_TZ, and so used the wrong time zone. To
// avoid running the job twice, Since also returns 0 if both times fall in the same period in call's
// zone.
func (p Period) Since(start, call time.Time) int64 {
	if p.Between(start.In(call.Location()), call) == 0 {
		return 0
	}
	return p.Between(start, call)
}

// number returns the sequence number of the period, such as the day or the week, that contains t.
// The period boundaries are those of t's own time zone.
func (p Period) number(t time.Time) int64 {
	_, offset := t.Zone()
	wall := t.UTC().Add(time.Duration(offset)*time.Second - p.timeOfDay)
	if p.length != month {
		sinceMonday := wall.AddDate(0, 0, -p.firstDay).Unix() - time.Time{}.Unix() // January 1 of year 1
		return sinceMonday / int64(p.length/time.Second)
	}
	n := int64(wall.Year())*12 + int64(wall.Month())
	// In a month that is too short for firstDay, the period starts on the last day.
	if isLastDay := wall.AddDate(0, 0, 1).Day() == 1; wall.Day() <= p.firstDay && !isLastDay {
		return n - 1
	}
	return n
}
