package cli

import (
	"testing"
	"time"
)

func TestParsePastTime(t *testing.T) {
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.FixedZone("", 3600))
	for text, want := range map[string]string{
		"2h": "03-10 10:00:00", "7d": "03-03 12:00:00", "5 min ago": "03-10 11:55:00", "-1h": "03-10 11:00:00",
		"today": "03-10 00:00:00", "Yesterday": "03-09 00:00:00", "3:00": "03-10 03:00:00", "13:00:15": "03-09 13:00:15",
		"2026-01-31": "01-31 00:00:00", "2026-01-31T03:00": "01-31 03:00:00", "2026-01-31 03:00:15.250": "01-31 03:00:15",
		"2026-01-31T03:00:00Z": "01-31 04:00:00", "2026-01-31 03:00:00+0200": "01-31 02:00:00",
		"": "", "5": "", "2026": "", "0s": "", "01/02/2026": "", "25:00": "",
	} {
		got := ""
		if at, ok := parsePastTime(text, now); ok {
			got = at.In(now.Location()).Format("01-02 15:04:05")
		}
		if got != want {
			t.Errorf("parsePastTime(%q) = %q, want %q", text, got, want)
		}
	}
}
