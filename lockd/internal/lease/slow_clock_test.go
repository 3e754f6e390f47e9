package lease

import (
	"testing"
	"time"
)

func TestLeaseOnASlowClockEndsBeforeItsSession(t *testing.T) {
	const (
		ttl      = 10 * time.Second
		slowness = 1.0 / 12 // chrony's default limit
	)
	realLength := func(l *Lease) time.Duration { return time.Duration(float64(l.End()-l.Start()) / (1 - slowness)) }

	l := Open(1, ttl, Renewal{})
	if got := realLength(&l); got <= ttl {
		t.Fatalf("the margin alone gives a lease of %v, so this test shows nothing", got)
	}
	l.MarkChecked(int64(ttl / 2))
	if !l.AllowForSlowClock(slowness) || realLength(&l) > Duration(ttl)+time.Microsecond {
		t.Errorf("the lease lasts %v of real time, want %v", realLength(&l), Duration(ttl))
	}
	if l.NextCheck() != l.End() {
		t.Errorf("NextCheck = %d, want the new end, %d", l.NextCheck(), l.End())
	}

	end := l.End()
	if l.AllowForSlowClock(0) || l.End() != end {
		t.Error("the end of the slew gives back time that has already passed")
	}
}
