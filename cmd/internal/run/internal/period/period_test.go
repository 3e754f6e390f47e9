package period

import (
	"errors"
	"slices"
	"testing"
	"time"
	_ "time/tzdata"
)

func TestParse(t *testing.T) {
	for _, text := range []string{"1s", "6s", "90s", "5m", "1h", "60m", "2h", "12H", "24h", "1d", "1w", " Month\r"} {
		if _, err := Parse(text); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
	for _, text := range []string{"", "0", "0s", "-1h", "5", "7m", "500ms", "90m", "5h", "48h", "168h", "744h", "2d", "1M", "2w"} {
		if _, err := Parse(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

// A host fires when its own clock shows a time for which fires is true.
type host struct {
	zone   string
	ahead  time.Duration // of the true time
	diesOn int           // day; 0: never
}

// simulate returns the number of runs in two weeks.
func simulate(t *testing.T, p Period, begin string, hosts []host, fires func(time.Time) bool) (runs int) {
	first, err := time.Parse(time.RFC3339, begin)
	if err != nil {
		t.Fatal(err)
	}
	type call struct{ at, clock time.Time }
	var calls []call
	for _, h := range hosts {
		zone, err := time.LoadLocation(h.zone)
		if err != nil {
			t.Fatal(err)
		}
		for d := time.Duration(0); d < 14*day && (h.diesOn == 0 || d < time.Duration(h.diesOn)*day); d += time.Minute {
			if clock := first.Add(d).In(zone); fires(clock) {
				calls = append(calls, call{clock.Add(-h.ahead), clock})
			}
		}
	}
	slices.SortStableFunc(calls, func(a, b call) int { return a.at.Compare(b.at) })
	var value []byte
	for _, c := range calls {
		hasRun, err := p.HasRun(value, c.clock, c.clock)
		if err != nil {
			t.Fatal(err)
		}
		if !hasRun {
			value, runs = FormatRecord(c.clock, "host"), runs+1
		}
	}
	return runs
}

func TestJobRunsOnceInEachPeriod(t *testing.T) {
	const berlin = "Europe/Berlin"
	skewed := []host{{berlin, 100 * time.Second, 5}, {berlin, 0, 0}, {berlin, -time.Second, 0}, {berlin, -3 * time.Minute, 0}}
	at := func(hour, minute int) func(time.Time) bool {
		return func(t time.Time) bool { return t.Hour() == hour && t.Minute() == minute }
	}
	every := func(minutes int) func(time.Time) bool {
		return func(t time.Time) bool { return t.Minute()%minutes == 0 }
	}
	const spring, autumn = "2026-03-23T00:00:00+01:00", "2026-10-19T00:00:00+02:00" // Mondays
	for _, c := range []struct {
		name, period, begin string
		hosts               []host
		fires               func(time.Time) bool
		want                int
	}{
		{"five minutes in spring", "5m", spring, skewed, every(5), 14 * 288},
		{"five minutes in autumn", "5m", autumn, skewed, every(5), 14 * 288},
		{"hours in autumn", "1h", autumn, skewed, every(60), 14 * 24},
		{"days in spring", "1d", spring, skewed, at(3, 0), 14},
		{"days at midnight", "1d", autumn, skewed, at(0, 0), 14},
		{"days in the repeated hour", "1d", autumn, skewed, at(2, 30), 14},
		{"six hours in autumn", "6h", autumn, skewed, every(60), 14 * 4},
		{"days in two zones", "1d", autumn, []host{{zone: berlin}, {zone: "UTC"}}, at(1, 0), 14},
		{"hours in a zone of half hours", "1h", "2026-10-19T00:00:00+05:30", []host{{zone: "Asia/Kolkata"}}, every(20), 14 * 24},
		{"hours in zones half an hour apart", "1h", autumn, []host{{zone: "UTC"}, {zone: "Asia/Kolkata"}}, every(60), 14 * 24},
		{"weeks", "1w", autumn, skewed, at(3, 0), 2},
		{"months", "month", autumn, skewed, at(3, 0), 2},
	} {
		p, err := Parse(c.period)
		if err != nil {
			t.Fatal(err)
		}
		if runs := simulate(t, p, c.begin, c.hosts, c.fires); runs != c.want {
			t.Errorf("%s: %d runs, want %d", c.name, runs, c.want)
		}
	}
}

func TestValuesThatPeopleWrite(t *testing.T) {
	now := time.Date(2026, 5, 4, 3, 0, 0, 0, time.UTC)
	for value, want := range map[string]error{
		"\ufeffStarted 2026-05-04t00:00:00z on a\r\n": nil,
		"started 2026-05-05T23:00:00+00:00 on a":      nil,
		"started 2026-05-06T00:00:00+00:00 on a":      AheadError{},
		"started yesterday":                           ErrNoRecord,
		"4711":                                        ErrNoRecord,
	} {
		hasRun, err := Period(day).HasRun([]byte(value), now, now)
		if _, isAhead := errors.AsType[AheadError](err); isAhead {
			err = AheadError{}
		}
		if !errors.Is(err, want) || hasRun != (want == nil) {
			t.Errorf("%q: %v, %v", value, hasRun, err)
		}
	}
}
