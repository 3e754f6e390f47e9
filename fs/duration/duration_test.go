package duration

import (
	"strings"
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"0": 0, "5": 5 * time.Second, "0.29": 290 * time.Millisecond, ".5": time.Second / 2, "1e3": 1000 * time.Second, "-1": -time.Second,
		"1h30m": 90 * time.Minute, "1h 30m": 90 * time.Minute, "7d": 7 * day, "1.5d": 36 * time.Hour, "2w1d": 15 * day,
		"10S": 10 * time.Second, " 10 s\r\n": 10 * time.Second, "2 Hours 5 min": 125 * time.Minute, "500 MS": time.Second / 2,
	} {
		if got, err := Parse(text); got != want || err != nil {
			t.Errorf("Parse(%q) = %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "s", "soon", "1,5", "1,5s", "1.2.3s", "1h30", "5M", "1 month", "1:30", "NaN", "Inf", "1e300", "99999999999d"} {
		if got, err := Parse(text); err == nil {
			t.Errorf("Parse(%q) = %v, want an error", text, got)
		}
	}
}

func FuzzOnlyMinusGivesNegative(f *testing.F) {
	for _, text := range []string{"5", "0x1p4", "9223372036.9", "15250w 2d", "1 µs"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if d, _ := Parse(text); d < 0 && !strings.HasPrefix(strings.TrimSpace(text), "-") {
			t.Errorf("Parse(%q) = %v, which is negative without a minus sign", text, d)
		}
	})
}
