package lease

import (
	"math"
	"testing"
	"time"
)

const (
	ms  = int64(time.Millisecond)
	ttl = 10 * time.Second

	ownSession = 4
)

// openAtOneSecond returns a lease that is in jeopardy from 6 s, and ends at 10.75 s. Its first
// renewal is due at 3 s.
func openAtOneSecond() Lease {
	return Open(ownSession, ttl, Renewal{SentAt: 1000 * ms, Now: 1400 * ms})
}

// times holds what a caller can see of a lease, in milliseconds.
type times struct{ start, jeopardyStart, end, nextCheck int64 }

func timesOf(l *Lease) times {
	return times{l.Start() / ms, l.JeopardyStart() / ms, l.End() / ms, l.NextCheck() / ms}
}

func TestLeaseIsMeasuredFromTheSending(t *testing.T) {
	opened := times{1000, 6000, 10750, 6000}
	for _, test := range []struct {
		name        string
		sentAt, now int64 // in milliseconds
		extends     bool
		want        times
	}{
		{"a prompt reply", 3000, 3001, true, times{3000, 8000, 12750, 8000}},
		{"a slow reply gains no time", 3000, 7000, true, times{3000, 8000, 12750, 8000}},
		{"a very slow reply leaves the host in jeopardy", 3000, 8000, true, times{3000, 8000, 12750, 12750}},
		{"a reply just before the end", 9000, 10749, true, times{9000, 14000, 18750, 14000}},
		{"a reply at the end revives nothing", 9000, 10750, false, opened},
		{"a duplicate", 1000, 2000, false, opened},
		{"an older renewal", 500, 2000, false, opened},
	} {
		t.Run(test.name, func(t *testing.T) {
			l := openAtOneSecond()
			if got := l.Extend(Renewal{SentAt: test.sentAt * ms, Now: test.now * ms}); got != test.extends {
				t.Errorf("Extend = %v, want %v", got, test.extends)
			}
			if got := timesOf(&l); got != test.want {
				t.Errorf("lease = %+v, want %+v", got, test.want)
			}
		})
	}
}

func TestChecksAreDueAtJeopardyAndExpiry(t *testing.T) {
	for _, test := range []struct {
		now, nextCheck int64
		hasExpired     bool
	}{
		{6000*ms - 1, 6000 * ms, false},
		{6000 * ms, 10750 * ms, false},
		{10750*ms - 1, 10750 * ms, false},
		{10750 * ms, 10750 * ms, true},
	} {
		l := openAtOneSecond()
		l.MarkChecked(test.now)
		if got := l.NextCheck(); got != test.nextCheck {
			t.Errorf("NextCheck after a check at %d = %d, want %d", test.now, got, test.nextCheck)
		}
		if got := l.HasExpired(test.now); got != test.hasExpired {
			t.Errorf("HasExpired(%d) = %v, want %v", test.now, got, test.hasExpired)
		}
	}
}

func TestReloadGainsNoTime(t *testing.T) {
	const now = 2000 * ms
	old := openAtOneSecond()
	l := Resume(old.Session(), ttl, Renewal{SentAt: old.Start(), Now: now})
	if got, want := timesOf(&l), timesOf(&old); got != want {
		t.Errorf("lease after a reload = %+v, want %+v", got, want)
	}
	if got := l.TakeRenewal(now); got != ownSession {
		t.Errorf("session to renew right after a reload = %d, want %d", got, ownSession)
	}
}

func TestNothingIsDueWithoutASession(t *testing.T) {
	const now = 2000 * ms
	l := None()
	if l.Extend(Renewal{SentAt: now, Now: now}) {
		t.Error("a renewal created a lease")
	}
	if l.HasExpired(now) {
		t.Error("HasExpired = true, but there is no session to give up")
	}
	if l.AlignWithRenewals(now, false) || l.TakeRenewal(now) != 0 {
		t.Error("a renewal is due")
	}
	l.MarkChecked(now)
	if got := l.NextCheck(); got != math.MaxInt64 {
		t.Errorf("NextCheck = %d, want never", got)
	}
}
