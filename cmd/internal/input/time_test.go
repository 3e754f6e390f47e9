package input

import (
	"testing"
	"time"
)

func TestPrintedTimeIsAccepted(t *testing.T) {
	// Central Europe repeats an hour at 01:00 UTC on this day.
	start := time.Date(2027, 10, 30, 22, 30, 0, 0, time.UTC)
	for _, rule := range []string{"CET-1CEST,M3.5.0,M10.5.0/3", "EST5EDT,M3.2.0,M11.1.0", "<+0545>-5:45", "<-03>3", "UTC0", "UTC-3"} {
		zone, ok := Zone(rule)
		if !ok {
			t.Fatalf("cannot load %s", rule)
		}
		for hours := range 6 {
			want := start.Add(time.Duration(hours) * time.Hour).In(zone)
			text := want.Format(time.DateTime + " MST")
			if got, ok := FutureTime(text, start.In(zone)); !ok || !got.Equal(want) {
				t.Errorf("in %s, FutureTime(%q) = %v, %v", rule, text, got, ok)
			}
		}
		if got, ok := FutureTime("2027-11-04 09:00:00 IST", start.In(zone)); ok {
			t.Errorf("in %s, a foreign abbreviation is read as %v", rule, got)
		}
	}
}
