package ratelog

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestRepeatedWarningsAreRateLimited(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		l := New(slog.New(slog.NewTextHandler(&out, nil)))
		for range 5 {
			l.Warn("a", "first")
			l.Warn("b", "second")
			faketime.Sleep(period / 4)
		}
		if got := out.String(); strings.Count(got, "first") != 2 || strings.Count(got, "second unlogged=3") != 1 {
			t.Errorf("want each message twice, with unlogged=3 the second time; the log is:\n%s", got)
		}
	})
}

// TestNumberOfKeysIsBounded checks that a Log tracks and logs only a limited number of event keys,
// no matter how many different keys its callers use.
func TestNumberOfKeysIsBounded(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l := New(slog.New(slog.DiscardHandler))
		logged := 0
		for i := range 4 * maxKeys {
			if _, yes := l.IsDue(string(rune('A' + i))); yes {
				logged++
			}
		}
		if len(l.events) > maxKeys+1 || logged > maxKeys+1 {
			t.Errorf("tracked %d keys and logged %d, want at most %d of each", len(l.events), logged, maxKeys+1)
		}
		faketime.Sleep(period)
		if _, yes := l.IsDue("new"); !yes || len(l.events) != 1 {
			t.Errorf("after the period: IsDue = %v with %d keys, want true with 1", yes, len(l.events))
		}
	})
}
