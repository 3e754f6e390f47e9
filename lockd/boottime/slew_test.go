package boottime

import (
	"math"
	"testing"
	"time"
)

func TestSlewMeterFollowsATimeDaemon(t *testing.T) {
	var meter SlewMeter
	raw, slewed := time.Hour, 2*time.Hour
	for i, step := range []struct {
		gain       time.Duration // in one second
		preemption time.Duration
		want       Slew
	}{
		{gain: 0},
		{gain: time.Millisecond},
		{gain: -80 * time.Millisecond, want: Slew{Slowness: 0.08}},
		{gain: 0},
		{gain: 0, preemption: 500 * time.Millisecond},
		{gain: 0},
		{gain: 80 * time.Millisecond, want: Slew{Gained: 80 * time.Millisecond}},
		{gain: 20 * time.Millisecond, want: Slew{Gained: 100 * time.Millisecond}},
		{gain: -40 * time.Millisecond, want: Slew{Slowness: 0.04, Gained: 100 * time.Millisecond}},
	} {
		raw += time.Second
		slewed += time.Second + step.gain
		meter.add(slewed, clockSample{rawBefore: raw - step.preemption, slewed: slewed, rawAfter: raw})
		if got := meter.slew; got.Gained != step.want.Gained || math.Abs(got.Slowness-step.want.Slowness) > 1e-9 {
			t.Errorf("slew after step %d = %+v, want %+v", i, got, step.want)
		}
	}
}
