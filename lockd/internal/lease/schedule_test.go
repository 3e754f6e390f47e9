package lease

import (
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// entry is a log entry with renewals.
type entry struct {
	at  int64 // when the host applies it, in milliseconds
	own bool  // it contains the renewal that the host sent last
}

// sendingTimes returns the milliseconds before 7 s at which the lease of openAtOneSecond sends a
// renewal. Like lockd, it asks the lease only when a renewal is due, or when told to renew now.
func sendingTimes(entries []entry) (sent []int64) {
	l := openAtOneSecond()
	timer := l.RenewalDue()
	for now := 1400 * ms; now < 7000*ms; now += ms {
		for _, e := range entries {
			if e.at*ms != now {
				continue
			}
			if e.own {
				l.Extend(Renewal{SentAt: sent[len(sent)-1] * ms, Now: now})
			}
			if l.AlignWithRenewals(now, e.own) {
				timer = now
			}
		}
		if now < timer {
			continue
		}
		if l.TakeRenewal(now) == ownSession {
			sent = append(sent, now/ms)
		}
		timer = l.RenewalDue()
	}
	return sent
}

func TestRenewalSchedule(t *testing.T) {
	for _, test := range []struct {
		name    string
		entries []entry
		want    []int64
	}{
		{"a lost renewal is resent every TTL/10", nil, []int64{3000, 4000, 5000, 6000}},
		{"the next one is due TTL/5 after the reply", []entry{{3100, true}, {5200, true}}, []int64{3000, 5100}},
		{"a slow commit uses up part of the interval", []entry{{3900, true}, {5600, true}}, []int64{3000, 5500}},
		{"it does so even if others have renewed meanwhile", []entry{{3800, false}, {3900, true}, {5600, true}}, []int64{3000, 5500}},
		{"others renew too early to join them", []entry{{1999, false}, {3100, true}, {5200, true}}, []int64{3000, 5100}},
		{"it joins others, and stays in step", []entry{{2000, false}, {2300, true}, {4100, true}}, []int64{2000, 4000, 6100}},
		{"others renew while its own is in flight", []entry{{3050, false}, {3300, true}, {5200, true}}, []int64{3000, 5050}},
	} {
		t.Run(test.name, func(t *testing.T) {
			if got := sendingTimes(test.entries); !slices.Equal(got, test.want) {
				t.Errorf("renewals were sent at %v ms, want %v", got, test.want)
			}
		})
	}
}

// viewAfterBatch returns a state whose last entry renewed the given sessions. Sessions 2 to 4 have
// the same TTL, and session 1 a different one.
func viewAfterBatch(t *testing.T, batch []uint64) *state.View {
	st := state.New()
	apply := func(c *statepb.Command) {
		if _, err := st.Apply(st.View().Index()+1, state.EncodeEntry([]*statepb.Command{c})); err != nil {
			t.Fatal(err)
		}
	}
	for i, ttl := range []time.Duration{time.Second, ttl, ttl, ttl} {
		apply(&statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Nonce: uint64(i), Ttl: int64(ttl)}}})
	}
	apply(&statepb.Command{Op: &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: state.NewestLevel}}})
	apply(&statepb.Command{Op: &statepb.Command_Renew{Renew: &statepb.Renew{Batch: 1, Sessions: batch}}})
	return st.View()
}

func TestOldestSessionSetsRenewalSchedule(t *testing.T) {
	type schedule struct {
		renewsNow    bool
		due, nextDue int64 // in milliseconds
	}
	for _, test := range []struct {
		name  string
		batch []uint64
		now   int64 // in milliseconds; the host sends a renewal at 3000
		want  schedule
	}{
		{"the oldest session renews", []uint64{2}, 1500, schedule{true, 1500, 3500}},
		{"its own renewal is in flight", []uint64{2}, 3200, schedule{false, 4000, 5200}},
		{"it is in the batch", []uint64{2, ownSession}, 1500, schedule{false, 3000, 3600}},
		{"a younger session and another TTL", []uint64{1, 3}, 1500, schedule{false, 3000, 3600}},
	} {
		t.Run(test.name, func(t *testing.T) {
			l := openAtOneSecond()
			view := viewAfterBatch(t, test.batch)
			if test.now > 3000 {
				l.TakeRenewal(3000 * ms)
			}

			var got schedule
			got.renewsNow = l.AlignWithBatch(test.now*ms, view.Index(), view)
			got.due = l.RenewalDue() / ms
			l.Extend(Renewal{SentAt: min(test.now, 3000) * ms, Now: (test.now + 100) * ms})
			l.AlignWithRenewals((test.now+100)*ms, true)
			got.nextDue = l.RenewalDue() / ms
			if got != test.want {
				t.Errorf("schedule after a batch of %v = %+v, want %+v", test.batch, got, test.want)
			}
		})
	}
}
