package state

import (
	"bytes"
	"errors"
	"math"
	"testing"
	"time"
)

func TestRestoreSkipsTokensByAge(t *testing.T) {
	for age, want := range map[time.Duration]uint64{
		math.MinInt64:   0,
		0:               0,
		time.Second / 2: 2048,
		time.Hour:       3600 * 4096,
	} {
		s := New()
		s.ResetForRestore()
		if err := s.SkipTokensForAge(age); err != nil {
			t.Fatal(err)
		}
		if got := s.View().TokenBase() - 1<<36; got != want {
			t.Errorf("grants skipped for the age %v = %d, want %d", age, got, want)
		}
	}
}

// restoreCopy restores a snapshot of s that was saved at one time, at another.
func restoreCopy(t *testing.T, s *State, saved, now time.Time) *State {
	t.Helper()
	var snapshot bytes.Buffer
	if _, err := s.View().WriteTo(&snapshot); err != nil {
		t.Fatal(err)
	}
	restored, err := ReadSnapshot(&snapshot)
	if err != nil {
		t.Fatal(err)
	}
	restored.ResetForRestore()
	restored.SkipTokensUntil(saved)
	if err := restored.SkipTokensForAge(now.Sub(saved)); err != nil {
		t.Fatal(err)
	}
	return restored
}

func TestLaterRestoreStartsHigherWithAnySnapshot(t *testing.T) {
	now := tokenEpoch.AddDate(2, 0, 0)
	cluster := New()
	for earlierRestores := range 3 {
		now = now.AddDate(0, 1, 0)
		restored := cluster
		for _, age := range []time.Duration{24 * time.Hour, time.Hour, 48 * time.Hour, 0} {
			now = now.Add(time.Minute)
			want := restored.View().TokenBase() + 60*4096
			restored = restoreCopy(t, cluster, now.Add(-age), now)
			if base := restored.View().TokenBase(); base < want {
				t.Errorf("after %d earlier restores, token base for the age %v = %d, want at least %d", earlierRestores, age, base, want)
			}
		}
		cluster = restored
	}
}

func TestRestoresWithAWrongClockNeverOverflowTokens(t *testing.T) {
	s := New()
	for restores := 0; ; restores++ {
		s.ResetForRestore()
		s.SkipTokensUntil(tokenEpoch.AddDate(1000, 0, 0))
		if err := s.SkipTokensForAge(math.MaxInt64); err != nil {
			if !errors.Is(err, ErrTokensExhausted) || restores < 10 {
				t.Errorf("after %d restores: %v", restores, err)
			}
			return
		}
		if base := s.View().TokenBase(); base+1<<35 > math.MaxInt64>>TokenCountBits {
			t.Fatalf("after %d restores, the token base %d leaves too few tokens", restores, base)
		}
	}
}
