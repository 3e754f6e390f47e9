package period

import (
	"slices"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func TestParse(t *testing.T) {
	for _, text := range []string{"1s", "6s", "90s", "5m", "1h", "60m", "2h", "12H", "24h", "1d", "1w", " Month\r"} {
		if _, err := Parse(text); err != nil {
			t.Errorf("Parse(%q) failed: %v", text, err)
		}
	}
	for _, text := range []string{"", "0", "0s", "-1h", "5", "7m", "500ms", "90m", "5h", "48h", "168h", "744h", "2d", "1M", "2w"} {
		if _, err := Parse(text); err == nil {
			t.Errorf("Parse(%q) succeeded, want an error", text)
		}
	}
}

// A host is a simulated machine that runs cron jobs. Its clock may be skewed.
type host struct {
	zone   string
	ahead  time.Duration // how far its clock is ahead of real time
	diesOn int           // the day on which it fails; 0 for never
}

// simulate returns how often a job runs in two weeks. Each host invokes the job in every minute for
// which the callback returns true.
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
	var last time.Time
	for _, c := range calls {
		if runs == 0 || p.Since(last, c.clock) > 0 {
			last, runs = c.clock.In(time.FixedZone(c.clock.Zone())), runs+1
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
		{"days from the skipped hour", "1d from 02:30", spring, skewed[1:2], every(10), 15},
		{"days from the repeated hour", "1d from 02:30", autumn, skewed, every(10), 15},
		{"weeks", "1w", autumn, skewed, at(3, 0), 2},
		{"months", "month", autumn, skewed, at(3, 0), 2},
	} {
		if runs := simulate(t, mustParse(t, c.period), c.begin, c.hosts, c.fires); runs != c.want {
			t.Errorf("%s: %d runs, want %d", c.name, runs, c.want)
		}
	}
}

// mustParse parses a period in the format of Period.String.
func mustParse(t *testing.T, text string) Period {
	t.Helper()
	length, start, hasStart := strings.Cut(text, " from ")
	p, err := Parse(length)
	if err == nil && hasStart {
		p, err = p.StartingAt(start)
	}
	if err != nil {
		t.Fatalf("parse the period %q: %v", text, err)
	}
	return p
}

func mustParseTime(t *testing.T, text string) time.Time {
	t.Helper()
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		t.Fatal(err)
	}
	return at
}

func TestStartingAtMovesTheBoundaries(t *testing.T) {
	for _, c := range []struct{ period, canonical, start, next string }{
		{"24h from 23:00", "1d from 23:00", "2027-02-01T23:00:00+01:00", "2027-02-02T23:00:00+01:00"},
		{"1d from 0:00", "1d", "2027-02-01T00:00:00Z", "2027-02-02T00:00:00Z"},
		{"6h from 23:00", "6h from 05:00", "2027-02-01T23:00:00Z", "2027-02-02T05:00:00Z"},
		{"60m from 3:45", "1h from 00:45", "2027-02-01T10:45:00+05:30", "2027-02-01T11:45:00+05:30"},
		{"1w from 03:00", "1w from Mon 03:00", "2027-02-01T03:00:00Z", "2027-02-08T03:00:00Z"},
		{"1w from  SUNDAY  23:00\r", "1w from Sun 23:00", "2027-02-07T23:00:00Z", "2027-02-14T23:00:00Z"},
		{"month from 15 06:00", "month from 15 06:00", "2026-12-15T06:00:00Z", "2027-01-15T06:00:00Z"},
		{"month from 31 23:00", "month from 31 23:00", "2027-02-28T23:00:00Z", "2027-03-31T23:00:00Z"},
	} {
		p, start, next := mustParse(t, c.period), mustParseTime(t, c.start), mustParseTime(t, c.next)
		got := []int64{p.Between(start, start.Add(-time.Second)), p.Between(start, next.Add(-time.Second)), p.Between(start, next)}
		if !slices.Equal(got, []int64{-1, 0, 1}) || p.String() != c.canonical {
			t.Errorf("%q = %v with the periods %v around its boundaries, want %s with [-1 0 1]", c.period, p, got, c.canonical)
		}
	}
}

func TestOnlyTheLastMomentsCountForTheNextPeriod(t *testing.T) {
	for _, c := range []struct{ period, now, start string }{
		{"1d", "2027-02-01T23:59:55+01:00", "2027-02-02T00:00:00+01:00"},
		{"1d", "2027-02-01T23:59:59.999+01:00", "2027-02-02T00:00:00+01:00"},
		{"1d", "2027-02-01T23:59:54.9+01:00", ""},
		{"1d", "2027-02-02T00:00:00+01:00", ""},
		{"1d from 03:00", "2027-02-01T02:59:58Z", "2027-02-01T03:00:00Z"},
		{"1d from 03:00", "2027-02-01T23:59:58Z", ""},
		{"month", "2027-02-28T23:59:58Z", "2027-03-01T00:00:00Z"},
		{"20s", "2027-02-01T10:00:18Z", "2027-02-01T10:00:20Z"},
		{"20s", "2027-02-01T10:00:17Z", ""},
		{"1s", "2027-02-01T10:00:00.5Z", ""},
	} {
		start, isImminent := mustParse(t, c.period).ImminentStart(mustParseTime(t, c.now))
		if isImminent != (c.start != "") || (isImminent && !start.Equal(mustParseTime(t, c.start))) {
			t.Errorf("period %s: ImminentStart(%s) = %v, %v, want %q", c.period, c.now, start, isImminent, c.start)
		}
	}
}

func TestStartingAtRejectsInvalidStarts(t *testing.T) {
	for _, c := range [][2]string{
		{"30m", "00:10"}, {"1d", ""}, {"1d", "24:00"}, {"1d", "23"}, {"1d", "Sun 23:00"}, {"1w", "Sun"}, {"1w", "3 23:00"},
		{"month", "Sun 23:00"}, {"month", "0 23:00"}, {"month", "32 23:00"},
	} {
		if _, err := mustParse(t, c[0]).StartingAt(c[1]); err == nil {
			t.Errorf("period %s: StartingAt(%q) succeeded, want an error", c[0], c[1])
		}
	}
}

func TestStartRecordedInAnotherZoneCounts(t *testing.T) {
	start, call := mustParseTime(t, "2027-03-28T23:30:00Z"), mustParseTime(t, "2027-03-29T01:30:01+02:00")
	if n := mustParse(t, "1d").Since(start, call); n != 0 {
		t.Errorf("Since = %d for two instants in the same local day, want 0", n)
	}
}

func TestZone(t *testing.T) {
	summer := mustParseTime(t, "2027-07-01T00:00:00Z")
	for _, c := range []struct {
		cronTZ, tz, offset string
		fails              bool
	}{
		{"Europe/Berlin", "Asia/Tokyo", "+0200", false},
		{"", ":Asia/Tokyo", "+0900", false},
		{"", "CET-1CEST,M3.5.0,M10.5.0/3", "+0200", false},
		{"<+0545>-5:45\r", "", "+0545", false},
		{"Europe/Berln", "Asia/Tokyo", "", true},
		{"Etc/GMT+15", "UTC", "", true},
		{"CET-1CEST,M13", "UTC", "", true},
		{"", "Europe/Berln", "", true},
		{"/no/such/file", "UTC", "", true},
	} {
		t.Setenv("CRON_TZ", c.cronTZ)
		t.Setenv("TZ", c.tz)
		zone, err := Zone()
		offset := ""
		if err == nil {
			offset = summer.In(zone).Format("-0700")
		}
		if offset != c.offset || (err != nil) != c.fails {
			t.Errorf("Zone gave offset %s and error %v, want %+v", offset, err, c)
		}
	}
}
