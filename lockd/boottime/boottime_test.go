package boottime

import (
	"testing"
	"time"
)

func TestTimerFiresAtTheTimeThatWasSetLast(t *testing.T) {
	timer, err := NewTimer()
	if err != nil {
		t.Fatal(err)
	}
	defer timer.Close()
	timer.Set(Never)
	timer.Set(Now() + time.Hour)
	for _, at := range []time.Duration{Now() + 10*time.Millisecond, 0, -time.Second} {
		timer.Set(at)
		<-timer.C
		if now := Now(); now < at {
			t.Errorf("set to %v, it fired at %v", at, now)
		}
	}
}
