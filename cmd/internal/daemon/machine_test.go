package daemon

import (
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestEachSlewIsReportedOnce(t *testing.T) {
	var log strings.Builder
	detector := slewDetector{log: slog.New(slog.NewTextHandler(&log, nil))}
	raw, slewed := time.Hour, 2*time.Hour
	for i, step := range []struct {
		rate       float64
		preemption time.Duration
		want       string
	}{
		{rate: 1},
		{rate: 1.009},
		{rate: 1, preemption: time.Second},
		{rate: 1},
		{rate: 1.083, want: "8.3"},
		{rate: 1.083},
		{rate: 1},
		{rate: 0.98, want: "-2"},
	} {
		log.Reset()
		raw += slewCheckInterval
		slewed += time.Duration(step.rate * float64(slewCheckInterval))
		detector.add(clockReading{rawBefore: raw - step.preemption, slewed: slewed, rawAfter: raw})
		if _, got, _ := strings.Cut(strings.TrimSpace(log.String()), "percent="); got != step.want {
			t.Errorf("step %d reports a slew of %q percent, want %q", i, got, step.want)
		}
	}
}

func TestYamaWarningDependsOnScopeAndCapability(t *testing.T) {
	for _, test := range []struct {
		scope                   string
		hasCapability, isWarned bool
	}{{"0", false, false}, {"1", false, true}, {"1", true, false}, {"2", true, false}, {"3", true, true}} {
		if advice := adviseOnYama(test.scope, test.hasCapability); (advice != "") != test.isWarned {
			t.Errorf("%+v: advice = %q", test, advice)
		}
	}
}
